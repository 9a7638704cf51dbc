//! Test of the command line with a real QEMU, in the same sandbox as in the unit template, with all files as inherited
//! descriptors.

use std::{
    fs::OpenOptions,
    io::{BufRead, BufReader, Write},
    os::{
        fd::OwnedFd,
        unix::net::{UnixListener, UnixStream},
    },
    path::Path,
};

use acp_base::Uid;
use acp_core_system::command_line::{
    self, Accelerator, DiskLayer, FD_AGENT, FD_CONSOLE, FD_CONSOLE_LOG, FD_QMP, FD_SEED, FDS_FIRMWARE, LayerIo, Machine,
};
use acp_io_command::Command;
use acp_wire_model::{
    image::DiskFormat,
    system::{CloudSpec, Firmware, SystemSpec, VmSpec},
};

/// More disks than a PCI device has functions.
const DISKS: u32 = 9;

const TEMPLATE: [&str; 4] = [
    "-no-user-config",
    "-nodefaults",
    "-sandbox",
    "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny",
];

/// Creates a disk with a qcow2 layer above a raw one. Returns the descriptors from the top down.
async fn files(directory: &Path, index: u32) -> Vec<OwnedFd> {
    let (base, top) = (directory.join(format!("{index}.raw")), directory.join(format!("{index}.qcow2")));
    std::fs::File::create(&base).and_then(|file| file.set_len(1 << 20)).expect("a raw disk");
    Command::new("qemu-img")
        .args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"])
        .arg(&base)
        .arg(&top)
        .run_ok()
        .await
        .expect("a linked clone");
    let writable = OpenOptions::new().read(true).write(true).open(&top).expect("the clone");
    let readable = OpenOptions::new().read(true).open(&base).expect("its base");
    vec![writable.into(), readable.into()]
}

fn node(block: &serde_json::Value) -> &str {
    block["inserted"]["node-name"].as_str().unwrap_or_default()
}

fn execute(qmp: &mut BufReader<UnixStream>, command: &str) -> serde_json::Value {
    qmp.get_mut().write_all(format!("{{\"execute\":\"{command}\"}}\n").as_bytes()).expect("QMP takes commands");
    loop {
        let mut line = String::new();
        assert!(qmp.read_line(&mut line).expect("QMP answers") > 0, "QMP ended");
        let answer: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        if answer.get("return").is_some() || answer.get("error").is_some() {
            return answer;
        }
    }
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_real_qemu_takes_the_command_line() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let layers = [
        DiskLayer { format: DiskFormat::Qcow2, writable: true, io: LayerIo::Cached },
        DiskLayer { format: DiskFormat::Raw, writable: false, io: LayerIo::Cached },
    ];
    let mut fds: Vec<(String, OwnedFd)> = Vec::new();
    for index in 1..=DISKS {
        let opened = files(directory.path(), index).await;
        fds.extend(opened.into_iter().enumerate().map(|(layer, fd)| (command_line::disk_fd(index, layer), fd)));
    }
    let listen = |name: &str| UnixListener::bind(directory.path().join(name)).expect("a free path");
    let log = OpenOptions::new().append(true).create(true).open(directory.path().join("log")).expect("a log");
    fds.push((FD_QMP.to_owned(), listen("qmp").into()));
    fds.push((FD_CONSOLE.to_owned(), listen("console").into()));
    fds.push((FD_AGENT.to_owned(), listen("agent").into()));
    fds.push((FD_CONSOLE_LOG.to_owned(), log.into()));
    // The contents of the flash chips do not matter, because the guest does not run.
    for (name, writable) in FDS_FIRMWARE.into_iter().zip([false, true]) {
        let path = directory.path().join(name);
        std::fs::File::create(&path).and_then(|file| file.set_len(256 << 10)).expect("a chip");
        let chip = OpenOptions::new().read(true).write(writable).open(&path).expect("the chip");
        fds.push((name.to_owned(), chip.into()));
    }
    for name in [FD_SEED, "cd.0"] {
        let path = directory.path().join(name);
        std::fs::File::create(&path).and_then(|file| file.set_len(1 << 20)).expect("a raw file");
        fds.push((name.to_owned(), std::fs::File::open(&path).expect("the file").into()));
    }
    let disk = |slot| {
        let name = format!("d{slot}").parse().expect("a name");
        command_line::Disk {
            backup: None,
            placeholder: None,
            name,
            slot,
            volume: format!("default/d{slot}"),
            layers: layers.to_vec(),
        }
    };
    let machine = Machine {
        block_devices: &[],
        name: &"demo".parse().expect("a name"),
        uid: Uid::from_u128(7),
        spec: &SystemSpec {
            vm: VmSpec {
                firmware: Some(Firmware::Uefi),
                cd: vec!["netinst".parse().expect("a name")],
                cloud_init: Some(CloudSpec::default()),
                ..VmSpec::default()
            },
            ..SystemSpec::on("n1".parse().expect("a name"))
        },
        accelerator: Accelerator::Tcg,
        qemu: "",
        local_time: None,
        additions: &acp_core_system::additions::Additions::from_ids([&"no-write-zeroes".to_owned()]),
        disks: &(1..=DISKS).map(disk).collect::<Vec<_>>(),
        nics: &[],
    };
    let mut arguments = command_line::arguments(&machine);
    let mut command = Command::new("qemu-system-x86_64").args(TEMPLATE);
    for (name, fd) in fds {
        let number = command.inherit(fd).to_string();
        for argument in &mut arguments {
            *argument = argument.replace(&format!("{{fd:{name}}}"), &number);
        }
    }
    let process = command.args(arguments).start().expect("QEMU is installed");
    let path = directory.path().join("qmp");
    let asked = tokio::task::spawn_blocking(move || {
        let mut qmp = BufReader::new(UnixStream::connect(path).expect("the socket listens"));
        let mut greeting = String::new();
        let greeted = qmp.read_line(&mut greeting).expect("QMP greets");
        if greeted == 0 {
            return None;
        }
        execute(&mut qmp, "qmp_capabilities");
        let status = execute(&mut qmp, "query-status");
        let name = execute(&mut qmp, "query-name");
        let blocks = execute(&mut qmp, "query-block");
        execute(&mut qmp, "quit");
        Some((status, name, blocks))
    });
    let (asked, output) = tokio::join!(asked, process.finish());
    let output = output.expect("QEMU ends within its time limit");
    let asked = asked.expect("the questions were asked");
    let (status, name, blocks) = asked.unwrap_or_else(|| panic!("QEMU refused: {}", output.stderr));
    assert_eq!(status["return"]["status"], "prelaunch");
    assert_eq!(name["return"]["name"], "demo");
    let blocks = blocks["return"].as_array().expect("a list");
    let named = |start: &str| blocks.iter().filter(|block| node(block).starts_with(start)).count();
    assert_eq!((named("disk"), named("firmware"), named("variables")), (9, 1, 1), "{blocks:?}");
    assert_eq!((named(FD_SEED), named("cd.0")), (1, 1), "{blocks:?}");
    assert!(output.status.success(), "{}", output.stderr);
    let said: Vec<&str> = output.stderr.lines().collect();
    let has_waited = matches!(said[..], [only] if only.contains("info: QEMU waiting for connection"));
    assert!(has_waited, "QEMU accepts its monitor's client first, and warns of nothing: {said:?}");
}
