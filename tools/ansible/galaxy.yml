namespace: acp
name: cluster
version: 0.1.0-rc.1
readme: README.md
authors: [The ACP authors]
description: Manages the objects of an ACP cluster, and lists its systems as an inventory.
license: [Apache-2.0]
