ARG REGISTRY
FROM ${REGISTRY}/web:1
USER root
RUN install -d -o www-data /uploads
USER www-data
