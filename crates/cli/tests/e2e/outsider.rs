//! A stub HTTP server for the external services that agents call.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

/// Serves bodyless requests one at a time until dropped.
pub(crate) struct Outsider {
    address: SocketAddr,
    is_over: Arc<AtomicBool>,
}

impl Outsider {
    /// Starts the server. `handler` maps a request's path and full head to a status and a body.
    pub(crate) fn start(say: impl Fn(&str, &str) -> (u16, String) + Send + 'static) -> Self {
        let (listener, is_over) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::<AtomicBool>::default());
        let (address, ends) = (listener.local_addr().unwrap(), is_over.clone());
        thread::spawn(move || {
            for stream in listener.incoming() {
                if ends.load(Ordering::Relaxed) {
                    return;
                }
                // Ignore errors: the client may have cancelled the request.
                let _ = answer(stream.unwrap(), &say);
            }
        });
        Self { address, is_over }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

impl Drop for Outsider {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(self.address);
    }
}

fn answer(mut stream: TcpStream, say: &impl Fn(&str, &str) -> (u16, String)) -> std::io::Result<()> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        let mut piece = [0; 4096];
        match stream.read(&mut piece)? {
            0 => return Ok(()),
            read => request.extend_from_slice(&piece[..read]),
        }
    }
    let head = String::from_utf8(request).unwrap();
    let (status, body) = say(head.split(' ').nth(1).unwrap_or_default(), &head);
    write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len())
}
