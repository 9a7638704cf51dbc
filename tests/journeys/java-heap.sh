#!/bin/bash
# Java fits its heap to the memory of its container, and not to that of the node (K8).
# fixtures: java-image
. "$(dirname "$0")/lib.sh"

step "A node with Debian's Java"
start_site
start_nodes 1
run acpctl image import java "$fixtures/java-image/java.tar"

step "The heap follows the limit"
run acpctl run java heap --memory 256MiB --command 'java -XshowSettings:vm -version'
eventually prints 'Max. Heap Size .*: 12[0-9]\.[0-9]+M' acpctl logs heap
run acpctl set heap --memory 2GiB
run acpctl start heap
eventually prints 'Max. Heap Size .*: (49|50|51)[0-9]\.[0-9]+M' acpctl logs heap
