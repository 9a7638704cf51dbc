//! Tests with a real QEMU. Its guest is a boot sector that prints a greeting, echoes its input, and powers off at `q`.

use std::{
    fs::File,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::net::UnixListener,
    },
    path::Path,
    process::Stdio,
};

use acp_core_system::{
    change,
    command_line::{Disk, DiskLayer, LayerIo},
    migrate, placeholder,
};
use acp_wire_api::{
    Empty,
    vmm::{
        Apply, ApplyRequest, AttachConsoleRequest, GetProgress, Inspect, MachineState, Reset, Resume, SwitchDisks,
        SwitchDisksRequest,
    },
};
use acp_wire_model::{image::DiskFormat, snapshot::Consistency};
use tokio::process::{Child, Command};

use crate::vmm::{INSTANCE, LIMIT, TestVmm};

/// Minimum size of a disk from which the firmware boots.
const DISK_BYTES: usize = 1 << 20;

const PROGRAM: &str = "qemu-system-x86_64";

/// 16-bit code at 0x7c00: writes a message to COM1, then echoes its input. At `q` it powers off through ACPI.
const GUEST: &[u8] = &[
    0xba, 0xf8, 0x03, // mov dx, 0x3f8
    0xbe, 0x2b, 0x7c, // mov si, message
    0xac, // next: lodsb
    0x84, 0xc0, // test al, al
    0x74, 0x03, // jz echo
    0xee, // out dx, al
    0xeb, 0xf8, // jmp next
    0xba, 0xfd, 0x03, // echo: mov dx, 0x3fd
    0xec, // poll: in al, dx
    0xa8, 0x01, // test al, 1
    0x74, 0xfb, // jz poll
    0xba, 0xf8, 0x03, // mov dx, 0x3f8
    0xec, // in al, dx
    0x3c, b'q', // cmp al, 'q'
    0x74, 0x03, // jz off
    0xee, // out dx, al
    0xeb, 0xed, // jmp echo
    0xba, 0x04, 0x06, // off: mov dx, 0x604
    0xb8, 0x00, 0x20, // mov ax, 0x2000
    0xef, // out dx, ax
    0xf4, // halt: hlt
    0xeb, 0xfd, // jmp halt
    b'g', b'r', b'e', b'e', b't', b'i', b'n', b'g', b'\r', b'\n', 0,
];

/// Starts QEMU with sockets that are bound beforehand and inherited, as the framework does.
pub(crate) fn start(folder: &Path) -> Child {
    start_with(folder, "")
}

fn start_with(folder: &Path, arguments: &str) -> Child {
    let sockets = folder.join("vmm").join(INSTANCE);
    let state = folder.join("state").join("vmm").join(INSTANCE);
    for folder in [&sockets, &state] {
        std::fs::create_dir_all(folder).expect("a folder");
    }
    let disk = folder.join("disk");
    let mut sector = GUEST.to_vec();
    sector.resize(510, 0);
    sector.extend([0x55, 0xaa]);
    sector.resize(DISK_BYTES, 0);
    std::fs::write(&disk, sector).expect("written");
    let listen = |name: &str| {
        let listener = UnixListener::bind(sockets.join(name)).expect("bound");
        rustix::io::fcntl_setfd(&listener, rustix::io::FdFlags::empty()).expect("inheritable");
        listener
    };
    let (qmp, console) = (listen("qmp.sock"), listen("console.sock"));
    let log = state.join("console.log");
    Command::new(PROGRAM)
        .args(["-M", "q35", "-m", "32", "-accel", "tcg", "-nodefaults", "-no-user-config", "-display", "none", "-S"])
        .args([
            "-chardev",
            &format!("socket,id=qmp,fd={},server=on,wait=on", qmp.as_raw_fd()),
            "-mon",
            "chardev=qmp,mode=control",
        ])
        .args([
            "-chardev",
            &format!(
                "socket,id=con,fd={},server=on,wait=off,logfile={},logappend=on",
                console.as_raw_fd(),
                log.display()
            ),
        ])
        .args(["-device", "isa-serial,chardev=con", "-device", "pci-bridge,id=disks,chassis_nr=1,shpc=off"])
        .args(["-drive", &format!("file={},format=raw,if=none,id=d0", disk.display()), "-device", "ide-hd,drive=d0"])
        .args(arguments.split_whitespace())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("QEMU is installed")
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn disk_is_hot_plugged_and_a_failed_hot_plug_is_rolled_back() {
    let folder = tempfile::tempdir().expect("a folder");
    let _qemu = start(folder.path());
    let vmm = TestVmm::start(folder.path());
    vmm.watch().await.until_state(MachineState::Prelaunch).await;
    vmm.service().call::<Resume>(Empty {}).await.expect("resumed");
    let plug = async |slot: u32, bus: &str| {
        let path = folder.path().join(format!("data-{slot}"));
        File::create(&path).and_then(|file| file.set_len(1 << 20)).expect("a disk");
        let layers = vec![DiskLayer { format: DiskFormat::Raw, writable: true, io: LayerIo::Cached }];
        let disk = Disk {
            backup: None,
            placeholder: None,
            name: "data".parse().expect("a name"),
            slot,
            volume: format!("default/{slot}"),
            layers,
        };
        let mut steps = change::plug_disk(
            &disk,
            &acp_wire_model::system::SystemSpec::on("n1".parse().expect("a name")),
            &Default::default(),
        );
        steps.last_mut().expect("a device").command.arguments["bus"] = bus.into();
        let file: OwnedFd = File::options().read(true).write(true).open(&path).expect("there").into();
        vmm.service().call_fds::<Apply>(ApplyRequest { steps }, vec![file]).await
    };
    plug(2, "disks").await.expect("plugged in");
    let has = vmm.service().call::<Inspect>(Empty {}).await.expect("it answers");
    assert!(has.devices.iter().any(|device| device.id == "disk2"), "{has:?}");
    assert!(has.files.iter().any(|file| file.name == "disk2.0=default/2"), "{has:?}");
    assert!(has.nodes.iter().any(|node| node.name == "disk2.0" && node.size_bytes == 1 << 20), "{has:?}");

    let failure = plug(3, "nowhere").await.expect_err("there is no such bus");
    assert!(failure.message.contains("nowhere"), "{failure}");
    assert_eq!(vmm.service().call::<Inspect>(Empty {}).await.expect("it answers"), has, "nothing of it is left");
    vmm.stop().await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn guest_cannot_run_until_its_placeholders_are_replaced() {
    const CHIP_BYTES: u64 = 256 << 10;
    let folder = tempfile::tempdir().expect("a folder");
    let null = |name: &str, size: u64| format!("-blockdev null-co,node-name={name},size={size},read-zeroes=on");
    let nodes = [null("firmware", CHIP_BYTES), null("variables", CHIP_BYTES), null("placeholder2", 1 << 20)].join(" ");
    let devices = "-machine pflash0=firmware,pflash1=variables -device virtio-blk-pci,id=disk2,drive=placeholder2";
    let _qemu = start_with(folder.path(), &format!("{nodes} {devices}"));
    let vmm = TestVmm::start(folder.path());
    vmm.watch().await.until_state(MachineState::Prelaunch).await;
    let inspect = async || vmm.service().call::<Inspect>(Empty {}).await.expect("it answers");
    // Each list is first interrupted after two steps.
    let apply = async |all: Vec<acp_wire_api::vmm::Step>, size| {
        for steps in [all[..2].to_vec(), all] {
            let file = tempfile::tempfile().and_then(|file| file.set_len(size).map(|()| file)).expect("a file");
            let (steps, fds) = placeholder::remaining(steps, vec![file.into()], &inspect().await);
            vmm.service().call_fds::<Apply>(ApplyRequest { steps }, fds).await.expect("applied");
        }
    };
    apply(placeholder::replace_variables(&inspect().await).expect("they are in memory"), CHIP_BYTES).await;
    assert_eq!(placeholder::replace_variables(&inspect().await), None);
    vmm.service().call::<Resume>(Empty {}).await.expect_err("the guest would read zeros");

    let layers = vec![DiskLayer { format: DiskFormat::Raw, writable: true, io: LayerIo::Cached }];
    let (name, volume) = ("data".parse().expect("a name"), "mirror-1/data".to_owned());
    let disk = Disk { name, slot: 2, volume, layers, backup: None, placeholder: None };
    apply(placeholder::replace(&disk, &inspect().await), 1 << 20).await;
    assert!(!placeholder::is_there(&inspect().await, 2));
    vmm.service().call::<Resume>(Empty {}).await.expect("resumed");
    vmm.stop().await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn guest_resumes_after_a_memory_save_even_if_the_vmm_dies() {
    let folder = tempfile::tempdir().expect("a folder");
    let _qemu = start(folder.path());
    let vmm = TestVmm::start(folder.path());
    vmm.watch().await.until_state(MachineState::Prelaunch).await;
    vmm.service().call::<Resume>(Empty {}).await.expect("resumed");
    let path = folder.path().join("memory");
    let file = || OwnedFd::from(File::create(&path).expect("a file"));
    let request = SwitchDisksRequest { memory: migrate::save_memory(true), disks: Vec::new() };
    let (reply, _none) = vmm.service().call_fds::<SwitchDisks>(request, vec![file()]).await.expect("written");
    assert_eq!(reply.consistency, Consistency::Memory);
    assert!(path.metadata().expect("there").len() > 64 << 10, "it holds the firmware at least");
    vmm.watch().await.until_state(MachineState::Running).await;

    // Simulates a vmm that died after the memory was written. The guest is paused, and only the note says why.
    let apply = ApplyRequest { steps: migrate::save_memory(true) };
    vmm.service().call_fds::<Apply>(apply, vec![file()]).await.expect("begun");
    let written = async {
        while vmm.service().call::<GetProgress>(Empty {}).await.expect("it answers").migration != "completed" {}
    };
    tokio::time::timeout(LIMIT, written).await.expect("it is written");
    std::fs::write(folder.path().join("state/vmm").join(INSTANCE).join("memory-begun"), "").expect("noted");
    vmm.stop().await;
    let vmm = TestVmm::start(folder.path());
    vmm.watch().await.until_state(MachineState::Running).await;
    vmm.stop().await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn guest_boots_echoes_survives_a_vmm_restart_and_powers_off() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut qemu = start(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    machine.until_state(MachineState::Prelaunch).await;
    let status = vmm.service().call::<Resume>(Empty {}).await.expect("resumed");
    assert_eq!((status.state, status.run_state.as_str()), (MachineState::Running, "running"));

    let all = AttachConsoleRequest::default();
    let (_, mut screen) = vmm.attach(all.clone()).await;
    screen.until("greeting\r\n").await;
    screen.type_in("abc").await;
    screen.until("abc").await;
    vmm.service().call::<Reset>(Empty {}).await.expect("reset");
    screen.until("abcgreeting\r\n").await;
    let position = u64::try_from(screen.seen.len()).expect("small");
    vmm.stop().await;

    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    machine.until_state(MachineState::Running).await;
    let (reply, mut screen) = vmm.attach(AttachConsoleRequest { position: Some(position), ..Default::default() }).await;
    assert_eq!((reply.position, reply.lost_bytes), (position, 0));
    screen.type_in("still here").await;
    screen.until("still here").await;
    screen.type_in("q").await;
    let gone = machine.until_state(MachineState::Gone).await;
    assert!(gone.guest_shutdown, "the guest itself powered off");
    screen.until_end().await;
    assert!(qemu.wait().await.expect("it ends").success());
    let (_, mut screen) = vmm.attach(all).await;
    screen.until_end().await;
    assert_eq!(screen.seen, "greeting\r\nabcgreeting\r\nstill here");
    vmm.stop().await;
}
