plugin: acp.cluster.systems
where: tag=role
