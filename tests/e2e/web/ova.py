"""A small OVA for the dialog that imports virtual machines."""

import contextlib
import os
import pathlib
import subprocess
import tempfile

OVF = """<Envelope>
  <References><File id="f" href="erp.vmdk"/></References>
  <DiskSection><Disk diskId="system" fileRef="f"/><Disk diskId="data" capacity="1073741824"/></DiskSection>
  <VirtualSystem id="ERP 2019"><VirtualHardwareSection>
    <Item><ResourceType>3</ResourceType><VirtualQuantity>2</VirtualQuantity></Item>
    <Item><ResourceType>4</ResourceType><VirtualQuantity>256</VirtualQuantity></Item>
    <Item><ResourceType>17</ResourceType><HostResource>ovf:/disk/system</HostResource></Item>
    <Item><ResourceType>17</ResourceType><HostResource>ovf:/disk/data</HostResource></Item>
    <Item><ResourceType>10</ResourceType><Connection>VM Network</Connection><Address>00:50:56:9a:1c:07</Address></Item>
    <Item><ResourceType>10</ResourceType><Connection>Backup LAN</Connection><Address>00:50:56:9a:1c:08</Address></Item>
  </VirtualHardwareSection></VirtualSystem>
</Envelope>"""


@contextlib.contextmanager
def ova(mebibytes):
    """Returns the path of an OVA with two disks and two networks. The first disk has this much random data, and does not boot."""
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        (folder / "erp.ovf").write_text(OVF)
        (folder / "erp.raw").write_bytes(bytes(4096) + os.urandom((mebibytes << 20) - 4096))
        subprocess.run("qemu-img convert -f raw -O vmdk erp.raw erp.vmdk && tar -cf erp.ova erp.ovf erp.vmdk", shell=True, cwd=folder, check=True)
        yield folder / "erp.ova"


def choose(page, path):
    """Chooses a file in the open dialog."""
    with page.expect_file_chooser() as chooser:
        page.get_by_role("button", name="Choose file").or_(page.get_by_role("button", name="Another file")).click()
    chooser.value.set_files(path)
