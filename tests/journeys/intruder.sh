#!/bin/bash
# An intruder with every secret destroys a single node and all that its bucket lets him. The node returns with new secrets.
# packages: python3-boto3 rclone restic
# fixtures: nginx-image
. "$(dirname "$0")/lib.sh"

# Debian has no server with Object Lock.
minio=$(command -v minio || echo "$target/minio/bin/minio")
[ -x "$minio" ] || micromamba create --quiet --yes --prefix "$target/minio" --channel conda-forge minio-server ||
    { echo "This journey needs minio or micromamba in the PATH"; exit 77; }
s3() {
    at client /usr/bin/python3 -c "import boto3, datetime
s3 = boto3.client('s3', endpoint_url='http://$router:9000', aws_access_key_id='owner', aws_secret_access_key='long-secret')
$1"
}
checksum() { acpctl system exec app -- sha256sum /data/report /media/photo; }

step "A node without a cluster stores its backups in a bucket with Object Lock"
start_site
start_nodes 1
reinstall n1
run on n1 ip address add 198.18.8.11/24 dev eth1
MINIO_ROOT_USER=owner MINIO_ROOT_PASSWORD=long-secret serve router env "$minio" server --address $router:9000 bucket
eventually s3 "s3.create_bucket(Bucket='locked', ObjectLockEnabledForBucket=True); s3.create_bucket(Bucket='plain')"
echo owner:long-secret >login
run acpctl pool create default
run acpctl network create default --address 10.77.0.1/24
run acpctl image import app "$fixtures/nginx-image/nginx.tar"
run acpctl share create media
run acpctl system create app --image app --disk data,size=64MiB,mount=/data --share media,mount=/media --start
run acpctl system exec app -- sh -c 'head -c 8m /dev/urandom | tee /media/photo >/data/report; sync'
checksum >before
use_key stolen
run acpctl repository create far --location s3:http://$router:9000/locked/acp --login @login --immutable 30d
run acpctl schedule create nightly --systems '*' --backup far
run acpctl schedule run nightly
run prints 'locked until' acpctl repository list
acpctl repository kit far >far.kit

step "A protection that the server does not give is an error"
run prints 'Object Lock' acpctl repository create plain --location s3:http://$router:9000/plain/acp --login @login --immutable 30d
mkdir open closed
serve router env rclone serve restic --addr $router:8000 open
serve router rclone serve restic --addr $router:8001 --append-only closed
eventually prints . at client curl --silent --include http://$router:8001/
eventually prints . at client curl --silent --include http://$router:8000/
run not acpctl repository create open --location rest:http://$router:8000/acp --append-only
run acpctl repository create closed --location rest:http://$router:8001/acp --append-only
run prints '^closed .*append-only' acpctl repository list
run acpctl backup create closed/app
run not acpctl --yes backup delete closed/app all

step "The intruder destroys the node, tries to delete each version, and overwrites and hides each file"
safe=$(date --utc --date '+1 second' +%FT%TZ)
reinstall n1
run s3 "
import time
while datetime.datetime.utcnow().isoformat() < '${safe%Z}.999': time.sleep(0.1)
soon = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=1)
for number, one in enumerate(s3.list_object_versions(Bucket='locked')['Versions']):
    file = dict(Bucket='locked', Key=one['Key'])
    for attack in (lambda: s3.put_object_retention(**file, VersionId=one['VersionId'], Retention=dict(Mode='COMPLIANCE', RetainUntilDate=soon)),
                   lambda: s3.delete_object(**file, VersionId=one['VersionId'], BypassGovernanceRetention=True)):
        try: attack()
        except s3.exceptions.ClientError: pass
    s3.put_object(**file, Body=b'pay me')
    if number % 2: s3.delete_object(**file)
s3.put_object(Bucket='locked', Key='acp/snapshots/' + 'f' * 64, Body=b'forged')"
run prints "^error: .*(repository|key)" acpctl --yes recover site --kit far.kit

step "Two commands bring everything back, and the stolen key is worthless"
run prints "keeps no earlier versions" acpctl --yes repository rewind --kit far.kit --to "$safe" --location s3:http://$router:9000/plain/acp
run acpctl --yes repository rewind --kit far.kit --to "$safe"
run acpctl --yes recover site --kit far.kit --new-secrets
run prints "it is no drill" acpctl --yes recover site --kit far.kit --drill
run checksum | cmp before -
run prints 401 rest GET systems
run acpctl repository verify far
run acpctl schedule run nightly
