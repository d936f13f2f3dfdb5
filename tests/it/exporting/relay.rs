//! A relay in front of a target. It hides from the export that a target is ringdove, and can break a connection.

use crate::redis_source::DEADLINE;
use ringdove_testkit::wait::eventually;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub struct Relay {
    pub address: SocketAddr,
    /// While this is set, a connection breaks after the first transaction that leaves a key partly written.
    is_armed: Arc<AtomicBool>,
}

impl Relay {
    pub fn to(target: SocketAddr) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let relay = Relay { address: listener.local_addr().expect("an address"), is_armed: Arc::default() };
        let is_armed: Arc<AtomicBool> = relay.is_armed.clone();
        std::thread::spawn(move || {
            for (client, server) in
                listener.incoming().map_while(|client| client.ok().zip(TcpStream::connect(target).ok()))
            {
                let (is_armed, mut breaks) = (is_armed.clone(), false);
                copy_lines(&client, &server, move |line| {
                    // The export names such keys in its marker, and begins no transaction before the previous one has run.
                    breaks |= is_armed.load(Ordering::SeqCst)
                        && line.windows(14).any(|part| part == b"` in database ")
                        && is_armed.swap(false, Ordering::SeqCst);
                    !(breaks && line == b"MULTI\r\n")
                });
                copy_lines(&server, &client, |line| {
                    if line.starts_with(b"ringdove_version") {
                        line[0] = b'_';
                    }
                    true
                });
            }
        });
        relay
    }

    /// Runs `work`, and waits until a connection has broken in the middle of a value.
    #[track_caller]
    pub fn interrupts<T>(&self, work: impl FnOnce() -> T) -> T {
        self.is_armed.store(true, Ordering::SeqCst);
        let result: T = work();
        eventually("a value is interrupted", DEADLINE, || match self.is_armed.load(Ordering::SeqCst) {
            true => Err("no key was partly written".to_owned()),
            false => Ok(()),
        });
        result
    }
}

/// Copies lines, which `inspect` may change, on a thread of its own. Closes the connection once `inspect` returns false.
fn copy_lines(from: &TcpStream, to: &TcpStream, mut inspect: impl FnMut(&mut [u8]) -> bool + Send + 'static) {
    let [from, to] = [from, to].map(|socket| socket.try_clone().expect("a socket"));
    std::thread::spawn(move || {
        _ = to.set_nodelay(true);
        let (mut from, mut writer, mut line) = (BufReader::new(from), BufWriter::new(&to), Vec::new());
        while from.read_until(b'\n', &mut line).is_ok_and(|len| len > 0) && inspect(&mut line) {
            _ = writer.write_all(&std::mem::take(&mut line));
            if from.buffer().is_empty() {
                _ = writer.flush();
            }
        }
        _ = to.shutdown(Shutdown::Both);
    });
}
