#!/bin/bash
# debian.sh DIRECTORY PACKAGES: builds the parts of the installer image that contain nothing of ACP. It needs root.
# PACKAGES are those that ACP needs or recommends, with commas. A part that exists is kept.
#   host.tar.zst  a complete host, without keys and machine ID
#   medium/       FAI's live system, its kernel, and the boot loaders
set -euo pipefail
[ -n "${HAS_OWN_MOUNTS-}" ] || HAS_OWN_MOUNTS=1 exec unshare --mount bash "$0" "$@"
umask 022
export LC_ALL=C.UTF-8 TMPDIR=/var/tmp
cd "$1"
firmware=firmware-bnx2,firmware-bnx2x,firmware-intel-misc,firmware-misc-nonfree,firmware-qlogic,firmware-realtek
loaders=grub-pc-bin,grub-efi-amd64-signed,shim-signed
bootstrap() { mmdebstrap --mode=root --components=main,non-free-firmware --variant=minbase "${@:3}" trixie "$1" --include="$2"; }

if [ ! -e host.tar.zst ]; then
    system=linux-image-amd64,grub-efi-amd64,efibootmgr,intel-microcode,amd64-microcode,systemd-sysv,systemd-resolved,libpam-systemd,udev
    tools=openssh-server,login,mdadm,e2fsprogs,dosfstools,fdisk,zstd,less,nano,procps,iputils-ping,pciutils,ethtool
    bootstrap - "$system,$tools,$firmware,$loaders,$2" \
        --customize-hook='cd "$1" && rm -f etc/ssh/ssh_host_* etc/hostname var/lib/dbus/machine-id && : >etc/machine-id' |
        zstd --quiet --force -10 --long -o host.new
    mv host.new host.tar.zst
fi

[ ! -e medium ] || exit 0
rm -rf --one-file-system builder medium.new
bootstrap builder fai-server,squashfs-tools,dosfstools,mtools,mount,ca-certificates
mount --rbind /dev builder/dev
mount --rbind /sys builder/sys
mount -t proc proc builder/proc
tar --create --directory builder --one-file-system --zstd --file base.tar.zst .
mv base.tar.zst builder
cp builder/etc/apt/sources.list builder/etc/fai/apt/sources.list
cat >builder/etc/fai/NFSROOT <<END
PACKAGES install-norec
dracut initramfs-tools- isc-dhcp-client linux-image-amd64 systemd-sysv util-linux-extra psmisc kbd mdadm xfsprogs dosfstools mtools fdisk jq
${firmware//,/ } ${loaders//,/ }
END
mkdir -p medium.new/{LiveOS,boot/grub,EFI/BOOT}
chroot builder sh -ec 'export TMPDIR=/tmp
    fai-make-nfsroot -v -s -g -B /base.tar.zst
    cd /srv/fai/nfsroot
    rm var/tmp/base.tar.zst
    chroot . grub-mkimage --format=i386-pc-eltorito --prefix=/boot/grub --output=/bios.img \
        biosdisk iso9660 part_gpt fat normal configfile linux chain search regexp test echo serial terminal
    mkdir /kernel && mv boot/* /kernel
    mkdir -p /srv/fai/config/class
    fai-cd -M -S -d none /squashfs.img'
live=builder/srv/fai/nfsroot
mv builder/squashfs.img medium.new/LiveOS
install -m 644 builder/kernel/vmlinuz-* medium.new/boot/vmlinuz
install -m 644 builder/kernel/initrd.img-* medium.new/boot/initrd.img
cp $live/bios.img $live/usr/lib/grub/i386-pc/boot_hybrid.img medium.new/boot/grub
# The loader that fai-cd would make has no signature.
cp $live/usr/lib/shim/shimx64.efi.signed medium.new/EFI/BOOT/BOOTX64.EFI
cp $live/usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed medium.new/EFI/BOOT/grubx64.efi
mv medium.new medium
umount --recursive --lazy builder/{dev,sys,proc}
rm -rf --one-file-system builder
