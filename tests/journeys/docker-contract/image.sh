# Fills the current directory with the context of the image `box`.
mkdir -p tree/{bin,etc,run,data,probe/replaced} && install -d -m 1777 tree/tmp
cp /bin/busybox tree/bin
for name in $(busybox --list | grep -vx busybox); do ln -s busybox "tree/bin/$name"; done
cp /usr/bin/{id,chown} tree/probe
ldd /bin/busybox /usr/bin/{id,chown} 2>&1 | grep -o '/lib[^ ]*' | sort -u | xargs cp --parents --dereference --target-directory tree || :
chmod u+s tree/probe/id
setcap cap_chown+ep tree/probe/chown
touch tree/probe/{high,deleted,replaced/old} tree/data/seed
chown 197609 tree/probe/high && chown 1000 tree/data
printf 'root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n' >tree/etc/passwd
printf 'root:x:0:\napp:x:1000:\nvideo:x:44:app\n' >tree/etc/group
install /dev/stdin tree/bin/observe <<'END'
#!/bin/sh
show() { echo "$1: $(eval "$2" 2>&1 | tr '\n' ' ')"; }
address() { nslookup -type=a "$1" 127.0.0.11 2>&1 | sed -n 's/^Address: //p'; }
start() { echo >>/tmp/starts; echo "start-$(wc -l </tmp/starts): yes"; }
await_go() { echo 'end: yes'; until [ -e /host/go ]; do sleep 0.2; done; }
eval "$1"
echo 'end: yes'
exec sleep 3600
END
tar --xattrs --xattrs-include='*' --numeric-owner -C tree -cf base.tar .
cat >Dockerfile <<'END'
FROM base
RUN rm -r /probe/deleted /probe/replaced && mkdir /probe/replaced && touch /probe/replaced/new
USER app
VOLUME /data
HEALTHCHECK --interval=1s --retries=1 CMD test ! -e /tmp/ill
CMD ["sleep", "3600"]
END
printf '*\n' >.dockerignore
