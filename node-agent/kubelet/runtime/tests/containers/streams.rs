//! Exec, attach, connections into a pod, and logs under strain.

use std::time::Duration;

use futures::{FutureExt, StreamExt, TryStreamExt};
use litek8s_runtime::{ContainerSpec, ExecSpec, Io, Rotation, RuntimeError, Seccomp, TerminalSize, logs};
use rustix::mount::MountFlags;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use crate::node::{Node, TIMEOUT, eventually, exec, exit, pod, processes, words};

/// The streams of a client, and the test's ends of its input and output.
fn client() -> (Io, DuplexStream, DuplexStream) {
    let ((stdin, input), (stdout, output)) = (tokio::io::duplex(4096), tokio::io::duplex(4096));
    (Io { stdin: Some(Box::new(stdin)), stdout: Some(Box::new(stdout)), ..Io::default() }, input, output)
}

/// Sends `text`, closes the input, and returns all the output.
async fn converse(mut input: DuplexStream, mut output: DuplexStream, text: &str) -> String {
    let mut heard = String::new();
    let say = async move { input.write_all(text.as_bytes()).await };
    tokio::try_join!(say, output.read_to_string(&mut heard)).unwrap();
    heard
}

async fn read_until(output: &mut DuplexStream, text: &str) {
    let mut heard = String::new();
    while !heard.contains(text) {
        let byte = tokio::time::timeout(TIMEOUT, output.read_u8()).await;
        assert!(matches!(byte, Ok(Ok(_))), "no {text:?} in {heard:?}");
        heard.push(byte.unwrap().unwrap().into());
    }
}

pub(crate) async fn exec_has_streams_a_terminal_and_an_exit_code(node: Node) {
    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    sandbox.start(node.shell("app", "exec sleep 600")).await.unwrap();
    let app = "app".into();
    let shell = |script: &str| words(&["sh", "-c", script]);

    let answer =
        sandbox.exec_sync(&app, shell("echo err >&2; hostname; cat; exit 4"), TIMEOUT).await.unwrap();
    assert_eq!(answer, (4, b"host-a\nerr\n".to_vec()));
    assert_eq!(exec(&sandbox, "app", "yes | head -c 300000").await.len(), 10 * 1024);
    let error = sandbox.exec_sync(&app, words(&["absent"]), TIMEOUT).await.unwrap_err();
    assert!(error.to_string().contains("not found"), "{error}");
    let late = sandbox.exec_sync(&app, shell("sleep 601; true"), Duration::from_millis(200)).await;
    assert!(matches!(late, Err(RuntimeError::Timeout)), "{late:?}");
    eventually("the end of the late command", async || processes("sleep").len() == 1).await;

    // Its process group has no process outside the container.
    assert_eq!(sandbox.exec_sync(&app, shell("kill -9 0"), TIMEOUT).await.unwrap().0, 137);

    let (io, input, output) = client();
    let text = "0123456789\n".repeat(100_000);
    let (code, heard) = tokio::join!(
        sandbox.exec(&app, ExecSpec { command: words(&["cat"]), tty: false }, io),
        converse(input, output, &text)
    );
    assert!(code.unwrap() == 0 && heard == text);

    let (mut io, mut input, mut output) = client();
    let (sizes, resize) = futures::channel::mpsc::unbounded();
    io.resize = Some(resize.boxed());
    sizes.unbounded_send(TerminalSize { width: 80, height: 24 }).unwrap();
    let command = shell(
        "for size in '24 80' '50 132'; do until [ \"$(stty size)\" = \"$size\" ]; do sleep 0.1; done; \
                         echo is $size; done; read code; exit $code",
    );
    let user = async {
        read_until(&mut output, "is 24 80\r\n").await;
        sizes.unbounded_send(TerminalSize { width: 132, height: 50 }).unwrap();
        read_until(&mut output, "is 50 132\r\n").await;
        input.write_all(b"5\n").await.unwrap();
    };
    assert_eq!(tokio::join!(sandbox.exec(&app, ExecSpec { command, tty: true }, io), user).0.unwrap(), 5);

    // The container ends although a command still runs in it.
    let removal = async {
        eventually("the command's start", async || processes("sleep").len() == 2).await;
        sandbox.remove_container(&app).await.unwrap();
    };
    assert_eq!(
        tokio::join!(sandbox.exec_sync(&app, shell("exec sleep 602"), TIMEOUT), removal).0.unwrap().0,
        137
    );
    assert!(matches!(sandbox.exec_sync(&app, shell(""), TIMEOUT).await, Err(RuntimeError::NotRunning(_))));
}

pub(crate) async fn attach_and_connect_reach_the_main_process(node: Node) {
    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    sandbox
        .start(ContainerSpec { stdin: true, stdin_once: true, ..node.shell("once", "cat; echo end") })
        .await
        .unwrap();
    let ((io, input, output), once) = (client(), "once".into());
    let text = "0123456789\n".repeat(50_000);
    let (attached, heard) = tokio::join!(sandbox.attach(&once, io), converse(input, output, &text));
    assert!(attached.is_ok() && heard == text + "end\n" && node.log("once").await == heard);
    assert_eq!(exit(&sandbox, "once").await.code, 0);

    // Without `stdin_once`, one client after another finds the input open.
    let script = "while read line; do [ -t 0 ] && echo got $line; done";
    sandbox.start(ContainerSpec { stdin: true, tty: true, ..node.shell("terminal", script) }).await.unwrap();
    for word in ["one", "two"] {
        let ((io, mut input, mut output), terminal) = (client(), "terminal".into());
        let user = async move {
            input.write_all(format!("{word}\n").as_bytes()).await.unwrap();
            read_until(&mut output, &format!("got {word}")).await;
        };
        tokio::join!(sandbox.attach(&terminal, io), user).0.unwrap();
    }

    assert_eq!(sandbox.connect(80).await.unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    let mut server = node.shell("server", "nc -ll -p 80 -e hostname");
    server.user.uid = 1000;
    sandbox.start(server).await.unwrap();
    eventually("the server", async || sandbox.connect(80).await.is_ok()).await;
    let mut answer = String::new();
    sandbox.connect(80).await.unwrap().read_to_string(&mut answer).await.unwrap();
    assert_eq!(answer, "host-a\n");
}

pub(crate) async fn a_flood_is_followed_across_rotations_and_bounded(mut node: Node) {
    // The numbers fill 12 of the files, so the follower may lag as much as it likes.
    let rotation = Rotation { max_bytes: 200_000, max_files: 30 };
    node.config.rotation = rotation;
    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    sandbox
        .start(node.shell("counter", "until [ -e /go ]; do sleep 0.1; done; seq 50000; sleep 600"))
        .await
        .unwrap();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let mut followed =
        logs::read(&node.log_path("counter"), logs::Options::default(), Some(stopped.map(drop).boxed()))
            .await
            .unwrap();
    exec(&sandbox, "counter", "touch /go").await;
    let mut heard = Vec::new();
    while !heard.ends_with(b"\n50000\n") {
        heard.extend(followed.try_next().await.unwrap().unwrap());
    }
    drop(stop);
    assert!(followed.next().await.is_none());
    assert!(heard == (1..=50_000).map(|number| format!("{number}\n")).collect::<String>().as_bytes());

    sandbox.start(node.shell("flood", "yes")).await.unwrap();
    let flood = node.log_path("flood");
    eventually("a deleted file", async || {
        logs::size(&flood) > 5_000_000 && !flood.with_extension("log.1").exists()
    })
    .await;
    assert_eq!(exec(&sandbox, "counter", "echo alive").await, "alive\n");
    sandbox.remove_container(&"flood".into()).await.unwrap();
    assert!(logs::size(&flood) <= rotation.max_bytes * rotation.max_files as u64);
}

pub(crate) async fn a_full_disk_blocks_no_container(node: Node) {
    let disk = node.dir.join("logs");
    std::fs::create_dir(&disk).unwrap();
    rustix::mount::mount("tmpfs", &disk, "tmpfs", MountFlags::empty(), c"size=1m").unwrap();
    std::fs::write(disk.join("ballast"), vec![1; 1_000_000]).unwrap();
    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    sandbox.start(node.shell("app", "touch /up; exec sleep 600")).await.unwrap();
    // Until its exec, process 1 is the runtime's, whose descriptors are not accessible.
    exec(&sandbox, "app", "until [ -e /up ]; do sleep 0.05; done").await;
    exec(&sandbox, "app", "yes 0123456789 | head -n 50000 >/proc/1/fd/1").await;
    std::fs::remove_file(disk.join("ballast")).unwrap();
    let has_room = async || {
        exec(&sandbox, "app", "echo room >/proc/1/fd/1").await;
        node.log("app").await.contains("room")
    };
    eventually("a line after the gap", has_room).await;
    assert!(node.log("app").await.contains("bytes of this log could not be written"));
}

pub(crate) async fn commands_run_on_a_full_disk(node: Node) {
    let disk = &node.config.state_dir;
    std::fs::create_dir(disk).unwrap();
    rustix::mount::mount("tmpfs", disk, "tmpfs", MountFlags::empty(), c"size=8m,nr_inodes=500").unwrap();
    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    let spec = node.shell("app", "touch /ballast; echo up; exec sleep 600");
    sandbox.start(ContainerSpec { seccomp: Seccomp::RuntimeDefault, ..spec }).await.unwrap();
    node.wait_for_log("app", "up").await;
    let (app, shell) = ("app".into(), |script| words(&["sh", "-c", script]));

    // The container takes every block, and the host every inode. A new agent adopts the pod on that disk.
    assert_eq!(sandbox.exec_sync(&app, shell("cat /dev/zero >/ballast"), TIMEOUT).await.unwrap().0, 1);
    assert!((0..500).any(|number| std::fs::File::create(disk.join(number.to_string())).is_err()));
    let free = || rustix::fs::statvfs(disk).map(|disk| (disk.f_bfree, disk.f_ffree)).unwrap();
    assert_eq!(free(), (0, 0));
    drop(sandbox);
    let sandbox = node.open().await.sandboxes().await.unwrap().remove(0);

    assert_eq!(exec(&sandbox, "app", "hostname").await, "host-a\n");
    let error = sandbox.exec_sync(&app, words(&["absent"]), TIMEOUT).await.unwrap_err();
    assert!(error.to_string().contains("not found"), "{error}");
    let (io, _input, mut output) = client();
    let spec = ExecSpec { command: shell("[ -t 0 ] && busybox rm /ballast; echo removed $?"), tty: true };
    let (code, ()) = tokio::join!(sandbox.exec(&app, spec, io), read_until(&mut output, "removed 0"));
    assert_eq!(code.unwrap(), 0);
    assert!(free().0 > 0);
}
