<domain type='kvm'>
  <name>db.example.org</name>
  <memory unit='KiB'>1048576</memory>
  <vcpu current='2'>8</vcpu>
  <os><type arch='x86_64'>hvm</type><loader type='pflash' secure='yes'>/code.fd</loader><nvram template='/OVMF_VARS_4M.ms.fd'/></os>
  <clock offset='localtime'/>
  <devices>
    <disk type='block' device='disk'><driver type='raw'/><source dev='/dev/vg/db'/><target dev='sda' bus='scsi'/></disk>
    <disk type='file' device='disk'>
      <driver type='qcow2'/><source file='/images/db.qcow2'/><target dev='vda' bus='virtio'/><boot order='2'/>
    </disk>
    <disk type='file' device='cdrom'><target dev='sdb' bus='sata'/><boot order='1'/></disk>
    <interface type='bridge'>
      <mac address='52:54:00:00:00:05'/><source bridge='br0'/><vlan><tag id='7'/></vlan><model type='virtio'/>
    </interface>
    <hostdev type='usb'/>
  </devices>
</domain>
