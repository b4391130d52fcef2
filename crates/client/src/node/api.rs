//! The client's implementation of [`NodeApi`], which the HTTP and RPC layers call.

use super::{Client, Inner};
use crate::{
    alloc_table::Entry, clock, connect, disk, exec, forward, fs, gc, logs, metadata, metrics, runner::RunnerHandle, usage, volumes,
};
use floe_api::{
    NodeApi,
    node::{
        ActError, ActRequest, AllocFileInfo, AllocResourceUsage, ByteStream, DiskError, ExecInput, ExecOutput, ExecRequest, FilePath,
        FilePiece, FileRead, HostStats, LogError, LogPiece, LogRequest, MadeHostVolume, NodeError, NodeMetadata, PackageFile, Sample,
    },
    types::PartHealth,
};
use floe_model::{AllocId, HostVolume, NodeId};
use futures::{
    future::{BoxFuture, ready},
    stream::BoxStream,
};
use std::{collections::BTreeMap, time::Duration};

/// How long a request waits for an allocation's cleanup before failing because the allocation has not ended.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

impl NodeApi for Client {
    fn node_id(&self) -> NodeId {
        self.inner.shared.node().id.clone()
    }

    fn health(&self) -> PartHealth {
        if let Some(problem) = self.inner.shared.node().attributes.get(floe_model::node::STORAGE_PROBLEM) {
            return PartHealth { ok: false, message: problem.clone() };
        }
        let ok = *self.inner.registered.borrow();
        PartHealth { ok, message: if ok { "ok" } else { "not registered with a server yet" }.to_owned() }
    }

    fn samples(&self) -> Vec<Sample> {
        let Inner { shared, registry, started, .. } = &*self.inner;
        let mut samples = metrics::client_samples(&shared.node(), registry, &shared.reporter, clock::now().since(*started));
        samples.extend(shared.forwarders.status().into_iter().flat_map(forward::samples));
        samples
    }

    fn usage_samples(&self, is_visible: &dyn Fn(&floe_model::Namespace) -> bool) -> BoxFuture<'static, Vec<Sample>> {
        let is_wanted = |entry: &&Entry| !entry.runner.is_finished() && is_visible(&entry.alloc.namespace);
        let entries = self.inner.registry.read().values().filter(is_wanted).cloned().collect();
        let shared = &self.inner.shared;
        Box::pin(metrics::measure(self.inner.sampler.clone(), shared.paths.clone(), shared.node(), entries))
    }

    fn act(&self, request: ActRequest) -> BoxFuture<'static, Result<(), ActError>> {
        let entry = self.inner.registry.get(&request.alloc);
        Box::pin(async move {
            match entry {
                Some(entry) => entry.runner.act(request).await,
                None => Err(ActError::UnknownAlloc(request.alloc)),
            }
        })
    }

    fn disk(&self, alloc: AllocId) -> BoxFuture<'static, Result<BoxStream<'static, std::io::Result<bytes::Bytes>>, DiskError>> {
        let paths = self.inner.shared.paths.clone();
        let entry = self.inner.registry.data_holder(&alloc, &paths);
        Box::pin(async move {
            match entry {
                Some(entry) => disk::send(entry.alloc.clone(), entry.runner.is_finished(), &paths),
                None => Err(DiskError::UnknownAlloc(alloc)),
            }
        })
    }

    fn connect(
        &self,
        caller: Option<NodeId>,
        alloc: AllocId,
        service: String,
        input: ByteStream,
    ) -> BoxFuture<'static, Result<ByteStream, NodeError>> {
        let (shared, entry) = (self.inner.shared.clone(), self.inner.registry.get(&alloc).filter(|entry| !entry.runner.is_finished()));
        Box::pin(
            async move { connect::accept(&shared, caller, &entry.ok_or(NodeError::UnknownAlloc(alloc))?.alloc, &service, input).await },
        )
    }

    fn package(&self, file: PackageFile) -> BoxFuture<'static, Result<BoxStream<'static, std::io::Result<bytes::Bytes>>, NodeError>> {
        let shared = self.inner.shared.clone();
        Box::pin(async move {
            match &shared.packages {
                Ok(packages) => packages.serve(file, &shared.node().id).await,
                Err(reason) => Err(NodeError::NotFound(reason.clone())),
            }
        })
    }

    fn logs(&self, request: LogRequest) -> BoxFuture<'static, Result<BoxStream<'static, Result<LogPiece, LogError>>, LogError>> {
        let entry = self.inner.registry.get(&request.alloc);
        if let Some(reason) = entry.as_ref().and_then(|entry| self.inner.shared.collected.explain(entry, &self.inner.shared.paths)) {
            return Box::pin(ready(Err(LogError::Collected(reason))));
        }
        let paths = self.inner.shared.paths.alloc(&request.alloc);
        Box::pin(async move {
            match entry {
                Some(entry) => logs::read(entry, paths, request).await,
                None => Err(LogError::UnknownAlloc(request.alloc)),
            }
        })
    }

    fn list_files(&self, dir: FilePath) -> BoxFuture<'static, Result<Vec<AllocFileInfo>, NodeError>> {
        match self.alloc_dir(&dir.alloc) {
            Ok((_, root)) => Box::pin(fs::list(self.inner.readers.clone(), root, dir.path)),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    fn file_info(&self, file: FilePath) -> BoxFuture<'static, Result<AllocFileInfo, NodeError>> {
        match self.alloc_dir(&file.alloc) {
            Ok((_, root)) => Box::pin(fs::info(self.inner.readers.clone(), root, file.path)),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    fn read_file(&self, read: FileRead) -> BoxFuture<'static, Result<BoxStream<'static, Result<FilePiece, NodeError>>, NodeError>> {
        match self.alloc_dir(&read.file.alloc) {
            Ok((runner, root)) => Box::pin(fs::read(self.inner.readers.clone(), root, runner, read)),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    fn alloc_usage(&self, alloc: AllocId) -> BoxFuture<'static, Result<AllocResourceUsage, NodeError>> {
        let (entry, sampler, shared) = (self.inner.registry.get(&alloc), self.inner.sampler.clone(), self.inner.shared.clone());
        Box::pin(async move {
            let Some(entry) = entry else { return Err(NodeError::UnknownAlloc(alloc)) };
            let usage = sampler.alloc_usage(alloc, entry.runner.processes().await, shared.node()).await?;
            Ok(usage::devices::add_task_stats(shared.nvidia.clone(), entry.alloc, usage).await)
        })
    }

    fn alloc_checks(&self, alloc: AllocId) -> BoxFuture<'static, Result<floe_api::node::AllocChecks, NodeError>> {
        let entry = self.inner.registry.get(&alloc);
        Box::pin(async move { Ok(entry.ok_or(NodeError::UnknownAlloc(alloc))?.runner.checks().await) })
    }

    fn exec(
        &self,
        request: ExecRequest,
        input: BoxStream<'static, ExecInput>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, ExecOutput>, NodeError>> {
        let (sessions, exe) = (self.inner.sessions.clone(), self.inner.shared.config.exe.clone());
        match self.inner.registry.get(&request.alloc) {
            Some(entry) => Box::pin(exec::exec(sessions, exe, entry, request, input)),
            None => Box::pin(ready(Err(NodeError::UnknownAlloc(request.alloc)))),
        }
    }

    fn collect_folders(&self, only: Option<AllocId>) -> BoxFuture<'static, Result<usize, NodeError>> {
        let (shared, registry) = (self.inner.shared.clone(), self.inner.registry.clone());
        Box::pin(async move {
            if let Some(entry) = only.as_ref().and_then(|only| registry.get(only)) {
                // The servers learn that its tasks have exited shortly before its resources are released.
                let _ = tokio::time::timeout(CLEANUP_TIMEOUT, entry.runner.wait_for_cleanup()).await;
            }
            forward::flush(&shared.forwarders, &registry, only.as_ref()).await;
            let dirs_guard = shared.dirs_lock.lock().await;
            shared.collected.record(&registry, &shared.paths, only.as_ref(), "that was requested through the API");
            let removed = gc::collect(registry, shared.paths.clone(), only).await;
            drop(dirs_guard);
            removed
        })
    }

    fn make_volume(&self, volume: HostVolume) -> BoxFuture<'static, Result<MadeHostVolume, NodeError>> {
        Box::pin(volumes::create(self.inner.shared.volume_maker.clone(), volume))
    }

    fn remove_volume(&self, volume: HostVolume) -> BoxFuture<'static, Result<(), NodeError>> {
        Box::pin(volumes::remove(self.inner.shared.volume_maker.clone(), volume))
    }

    fn call_csi(&self, call: floe_api::rpc::CsiCall) -> BoxFuture<'static, Result<floe_api::rpc::CsiReply, floe_api::rpc::CsiError>> {
        let shared = self.inner.shared.clone();
        Box::pin(async move { shared.csi.serve(call).await })
    }

    fn metadata(&self, updates: BTreeMap<String, Option<String>>) -> BoxFuture<'static, Result<NodeMetadata, NodeError>> {
        Box::pin(metadata::update(self.inner.shared.clone(), updates))
    }

    fn host_usage(&self) -> BoxFuture<'static, Result<HostStats, NodeError>> {
        let (shared, sampler) = (self.inner.shared.clone(), self.inner.sampler.clone());
        Box::pin(async move {
            let usage = sampler.host_usage(shared.paths.clone(), shared.node()).await?;
            let log_forwarders = shared.forwarders.status().into_iter().map(forward::stats).collect();
            let devices = usage::devices::node_stats(shared.nvidia.clone(), &shared.node()).await;
            Ok(HostStats { log_forwarders, devices, ..usage })
        })
    }
}

impl Client {
    /// The runner and the directory of an allocation on this node.
    fn alloc_dir(&self, id: &AllocId) -> Result<(RunnerHandle, std::path::PathBuf), NodeError> {
        let entry = self.inner.registry.get(id).ok_or_else(|| NodeError::UnknownAlloc(id.clone()))?;
        if let Some(reason) = self.inner.shared.collected.explain(&entry, &self.inner.shared.paths) {
            return Err(NodeError::NotFound(format!("no such file or directory: {reason}")));
        }
        Ok((entry.runner, self.inner.shared.paths.alloc(id).root))
    }
}
