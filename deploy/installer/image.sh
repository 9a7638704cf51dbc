#!/bin/bash
# image.sh DIRECTORY PACKAGE IMAGE: makes the installer image from what debian.sh has built in DIRECTORY, and ACP's package.
set -euo pipefail
umask 022
own=$(realpath "$(dirname "$0")") parts=$(realpath "$1") package=$(realpath "$2") image=$(realpath "$3")
tree=$(mktemp -d "$parts/tree.XXXXXX")
trap 'rm -rf "$tree"' EXIT
cd "$tree"
chmod 755 .
cp --recursive --link "$parts/medium/." .
cp --recursive "$own/config" "$own/files" .
cp "$own/grub.cfg" boot/grub
mkdir config/basefiles EFI/debian
ln "$parts/host.tar.zst" config/basefiles/DEFAULT.tar.zst
cp "$package" acp.deb
find acp.deb config files -type f -exec md5sum {} + >md5sum.txt
# Debian's signed GRUB reads this file, from the image or from its EFI partition.
echo 'search --set=root --file /acp.deb; configfile /boot/grub/grub.cfg' >EFI/debian/grub.cfg
mkfs.vfat -C efi.img 6144 >/dev/null
mcopy -s -i efi.img EFI ::
xorriso -report_about WARNING -as mkisofs -o "$image" -r -J -volid ACP_INSTALLER \
    -b boot/grub/bios.img -no-emul-boot -boot-load-size 4 -boot-info-table --grub2-boot-info --grub2-mbr boot/grub/boot_hybrid.img \
    --efi-boot efi.img -efi-boot-part --efi-boot-image --protective-msdos-label .
