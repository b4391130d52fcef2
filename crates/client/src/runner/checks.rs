//! Makes the checks of an allocation's services: each on its own, again and again, as long as its task runs.

use super::{Event, Runner, send};
use crate::clock;
use bytes::Bytes;
use floe_model::{Allocation, Nanos, Node, endpoint::endpoint, service::Service};
use floe_tasks::{Check, CheckResult, Input, env::host_and_port};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Request, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use std::{collections::BTreeMap, convert::Infallible, sync::Arc};
use tokio::{net::TcpStream, sync::mpsc, time::timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How much of an answer is kept.
const OUTPUT_BYTES: usize = 3 << 10;
/// How much of an answer is read: one that is larger is an answer all the same.
const ANSWER_BYTES: usize = 64 << 10;
/// The shortest pause and patience that a job may ask for. One that got past that rule must not ask without a pause.
const SHORTEST: Nanos = Nanos::from_secs(1);

/// The checks that are being made. One that is dropped ends.
#[derive(Default)]
pub(super) struct Probes(BTreeMap<String, (Arc<Check>, DropGuard)>);

impl Runner {
    /// Begins the checks that are to be made now, and ends those that are not any more.
    pub(super) fn follow_checks(&mut self) {
        let wanted = self.machine.checks_to_make();
        self.probes.0.retain(|_, (check, _)| wanted.contains(check));
        for check in wanted.into_iter().filter(|c| !self.probes.0.contains_key(&c.id)).collect::<Vec<_>>() {
            let token = CancellationToken::new();
            let target = target(&self.alloc_as_seen(), &self.shared.node(), &check);
            let work = make(check.clone(), target, self.events.clone());
            tokio::spawn(token.clone().run_until_cancelled_owned(work));
            self.probes.0.insert(check.id.clone(), (check, token.drop_guard()));
        }
    }

    /// The allocation with the address that it has here, which the servers may not know yet.
    pub(super) fn alloc_as_seen(&self) -> Allocation {
        let mut alloc = (*self.alloc).clone();
        alloc.network_status = self.network_status().or(alloc.network_status);
        alloc
    }

    /// A check was made. One that was ended meanwhile says nothing.
    pub(super) fn checked(&mut self, check: String, result: CheckResult) {
        if self.probes.0.contains_key(&check) {
            self.tell(Input::Checked { check, result });
        }
    }
}

/// Where the check goes: to where the service is reached, or to its own port.
fn target(alloc: &Allocation, node: &Node, check: &Check) -> Result<String, String> {
    let group = alloc.job.as_deref().and_then(|j| j.group(&alloc.task_group)).ok_or("the allocation has no group")?;
    let mut service: Service = check.service.clone();
    for (own, of_service) in [(&check.check.port_label, &mut service.port_label), (&check.check.address_mode, &mut service.address_mode)] {
        if !own.is_empty() {
            of_service.clone_from(own);
        }
    }
    let (address, port) = endpoint(alloc, node, group, &service);
    let port = u16::try_from(port).ok().filter(|p| *p > 0).ok_or_else(|| format!("service {:?} has no port", service.name))?;
    Ok(host_and_port(&address, port.into()))
}

async fn make(check: Arc<Check>, target: Result<String, String>, events: mpsc::Sender<Event>) {
    let [interval, patience] = [check.check.interval, check.check.timeout].map(|span| span.max(SHORTEST).to_std());
    loop {
        let answer = match &target {
            Ok(to) => timeout(patience, ask(&check, to)).await.unwrap_or_else(|_| Err(format!("no response in {patience:?}"))),
            Err(why) => Err(why.clone()),
        };
        let (is_passing, status_code, output) = match answer {
            Ok((status, output)) => (status == 0 || (200..400).contains(&status), status, output),
            Err(why) => (false, 0, why),
        };
        let result = CheckResult { is_passing, output, status_code, at: clock::now() };
        send(&events, Event::Checked(check.id.clone(), result)).await;
        tokio::time::sleep(interval).await;
    }
}

/// Asks once: the HTTP status (zero for TCP), and what was answered.
async fn ask(check: &Check, to: &str) -> Result<(u16, String), String> {
    let stream = TcpStream::connect(to).await.map_err(|e| format!("{to}: {e}"))?;
    if check.check.check_type != "http" {
        return Ok((0, format!("{to} accepts connections")));
    }
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|e| format!("{to}: {e}"))?;
    let request = request(check, to)?;
    // The end of the connection is for the exchange to notice: what came before it may still have to be read.
    let drive = async {
        drop(connection.await);
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        answer = exchange(sender, request) => answer.map_err(|e| format!("{to}: {e}")),
        never = drive => match never {},
    }
}

async fn exchange(mut sender: http1::SendRequest<Full<Bytes>>, request: Request<Full<Bytes>>) -> Result<(u16, String), hyper::Error> {
    let answer = sender.send_request(request).await?;
    let status = answer.status().as_u16();
    // What says whether the service is well is the status: a body that breaks off or has no end is only not shown.
    let body = Limited::new(answer.into_body(), ANSWER_BYTES).collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let kept = body.get(..OUTPUT_BYTES).unwrap_or(&body);
    Ok((status, String::from_utf8_lossy(kept).into_owned()))
}

fn request(check: &Check, to: &str) -> Result<Request<Full<Bytes>>, String> {
    let check = &check.check;
    let path = format!("/{}", check.path.trim_start_matches('/'));
    let mut request = Request::builder().method(check.method.as_str()).uri(path);
    let has_host = check.header.keys().any(|name| name.eq_ignore_ascii_case("host"));
    if !has_host {
        request = request.header(header::HOST, to);
    }
    for (name, values) in &check.header {
        for value in values {
            request = request.header(name, value);
        }
    }
    request.body(Full::new(Bytes::from(check.body.clone()))).map_err(|e| format!("cannot run the check: {e}"))
}
