# Functions that run libvirt from its unpacked files.

# define_guests COUNT: defines small guests with empty disks, which start with libvirt.
define_guests() {
    local number etc=libvirt/etc/libvirt
    mkdir -p $etc/qemu/autostart
    printf '%s\n' 'user = "root"' 'group = "root"' 'security_driver = "none"' 'stdio_handler = "file"' 'cgroup_controllers = []' >$etc/qemu.conf
    printf '%s\n' 'auth_unix_rw = "none"' 'auth_unix_ro = "none"' >$etc/libvirtd.conf
    { cat /etc/passwd; echo libvirt-qemu:x:64055:64055::/:/bin/false; } >libvirt/etc/passwd
    { cat /etc/group; echo libvirt-qemu:x:64055:; } >libvirt/etc/group
    for number in $(seq "$1"); do
        qemu-img create -q -f qcow2 "libvirt/$number.qcow2" 16M
        cat >"$etc/qemu/guest-$number.xml" <<END
<domain type="qemu"><name>guest-$number</name><memory unit="MiB">32</memory><os><type machine="q35">hvm</type></os>
<features><acpi/></features><devices><disk type="file"><driver type="qcow2"/><source file="$work/libvirt/$number.qcow2"/>
<target dev="vda" bus="virtio"/></disk><video><model type="vga"/></video><controller type="usb" model="qemu-xhci"/></devices></domain>
END
        ln --symbolic "../guest-$number.xml" $etc/qemu/autostart
    done
}

# Runs a line of shell on a host that has libvirt. Its processes end with it. The cache of QEMU's capabilities stays.
with_libvirt=(unshare --mount --pid --fork --mount-proc --kill-child sh -ec '
    mount -t overlay overlay -o lowerdir=/usr:$0/libvirt/usr /usr
    mount -t tmpfs tmpfs /run
    mkdir /run/upper /run/work
    mount -t overlay overlay -o lowerdir=libvirt/etc:/etc,upperdir=/run/upper,workdir=/run/work /etc
    for directory in lib cache log; do mkdir -p libvirt/$directory/libvirt; mount --bind libvirt/$directory /var/$directory; done
    PATH=/usr/sbin:/usr/bin
    eval "$1"' "$fixtures")
