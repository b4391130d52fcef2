//! The client's implementation of [`NodeApi`], which the HTTP and RPC layers call.

use super::{Client, Inner};
use crate::{
    exec, forward, fs, logs, metadata, metrics,
    registry::{Entry, RunnerHandle},
    steps::image_files,
    task::credentials::{Sources, check_restart},
    usage,
};
use floe_api::{
    NodeApi,
    node::{
        ActError, ActRequest, AllocFileInfo, AllocResourceUsage, ByteStream, DiskError, ExecInput, ExecOutput, ExecRequest, FilePath,
        FilePiece, FileRead, HostStats, LogError, LogEvent, LogPiece, LogRequest, LogStart, MadeHostVolume, NodeError, NodeMetadata,
        PackageFile, Sample, TaskAction,
    },
    rpc::{ReadRecords, ReadVolume, Records, StepRequest, StepStatus},
    types::PartHealth,
};
use floe_model::{AllocId, HostVolume, NodeId, image_files::ImageFiles, service::proxy::ProxyTarget};
use floe_node::clock;
use floe_storage::{disk, transfer, volumes};
use futures::{
    future::{BoxFuture, ready},
    stream::BoxStream,
};
use std::{collections::BTreeMap, time::Duration};

/// How long a request waits for an allocation's cleanup before failing because the allocation has not ended.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

impl NodeApi for Client {
    fn node_id(&self) -> NodeId {
        self.inner.components.host.node().id.clone()
    }

    fn health(&self) -> PartHealth {
        if let Some(problem) = self.inner.components.host.node().attributes.get(floe_model::node::STORAGE_PROBLEM) {
            return PartHealth { ok: false, message: problem.clone() };
        }
        let ok = *self.inner.registered.borrow();
        PartHealth { ok, message: if ok { "ok" } else { "not registered with a server yet" }.to_owned() }
    }

    fn samples(&self) -> Vec<Sample> {
        let Inner { components, registry, collector, started, .. } = &*self.inner;
        let mut samples = metrics::client_samples(&components.host.node(), registry, &components.reporter, clock::now().since(*started));
        samples.extend(collector.forwarders.status().into_iter().flat_map(forward::samples));
        samples
    }

    fn usage_samples(&self, is_visible: &dyn Fn(&floe_model::Namespace) -> bool) -> BoxFuture<'static, Vec<Sample>> {
        let is_wanted = |entry: &&Entry| !entry.runner.is_finished() && is_visible(&entry.alloc.namespace);
        let entries = self.inner.registry.read().values().filter(is_wanted).cloned().collect();
        let components = &self.inner.components;
        Box::pin(metrics::measure(self.inner.sampler.clone(), components.host.paths.clone(), components.host.node(), entries))
    }

    fn act(&self, request: ActRequest) -> BoxFuture<'static, Result<(), ActError>> {
        let entry = self.inner.registry.get(&request.alloc);
        let components = self.inner.components.clone();
        Box::pin(async move {
            let Some(entry) = entry else { return Err(ActError::UnknownAlloc(request.alloc)) };
            let sources = Sources { host: &components.host, link: &components.link, values: &components.values };
            check_restart(sources, &entry, &request).await?;
            crate::steps::check_database_restart(components.host.clone(), entry.alloc.clone(), request.clone()).await?;
            entry.runner.restart_or_signal(request).await
        })
    }

    fn disk(&self, alloc: AllocId) -> BoxFuture<'static, Result<BoxStream<'static, std::io::Result<bytes::Bytes>>, DiskError>> {
        let paths = self.inner.components.host.paths.clone();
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
        let connect = self.inner.components.services.connect.clone();
        let entry = self.inner.registry.get(&alloc).filter(|entry| !entry.runner.is_finished());
        Box::pin(async move { connect.accept(caller, &entry.ok_or(NodeError::UnknownAlloc(alloc))?.alloc, &service, input).await })
    }

    fn proxy(&self, alloc: AllocId, target: ProxyTarget, input: ByteStream) -> BoxFuture<'static, Result<ByteStream, NodeError>> {
        let connect = self.inner.components.services.connect.clone();
        // The host ports of a finished allocation may already belong to another one.
        if self.inner.registry.get(&alloc).is_none_or(|entry| entry.runner.is_finished()) {
            return Box::pin(ready(Err(NodeError::UnknownAlloc(alloc))));
        }
        Box::pin(async move { connect.proxy(&alloc, target, input).await })
    }

    fn can_fetch_package(&self, name: String) -> BoxFuture<'static, Result<bool, NodeError>> {
        let packages = self.inner.components.packages.clone();
        Box::pin(async move { (*packages).as_ref().map_err(|reason| NodeError::NotFound(reason.clone()))?.can_fetch(&name).await })
    }

    fn package(&self, file: PackageFile) -> BoxFuture<'static, Result<BoxStream<'static, std::io::Result<bytes::Bytes>>, NodeError>> {
        let components = self.inner.components.clone();
        Box::pin(async move {
            match &*components.packages {
                Ok(packages) => packages.serve(file, &components.host.node().id).await,
                Err(reason) => Err(NodeError::NotFound(reason.clone())),
            }
        })
    }

    fn logs(&self, request: LogRequest) -> BoxFuture<'static, Result<BoxStream<'static, Result<LogPiece, LogError>>, LogError>> {
        let (entry, paths) = (self.entry_with_logs(&request.alloc), self.inner.components.host.paths.alloc(&request.alloc));
        Box::pin(async move { logs::read(entry?, paths, request).await })
    }

    fn timed_logs(
        &self,
        request: LogRequest,
        start: LogStart,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<LogEvent, LogError>>, LogError>> {
        let (entry, paths) = (self.entry_with_logs(&request.alloc), self.inner.components.host.paths.alloc(&request.alloc));
        Box::pin(async move { logs::read_timed(entry?, paths, request, start).await })
    }

    fn list_files(&self, dir: FilePath) -> BoxFuture<'static, Result<Vec<AllocFileInfo>, NodeError>> {
        match self.alloc_dir(&dir) {
            Ok((_, root)) => Box::pin(fs::list(self.inner.readers.clone(), root, dir.path)),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    fn file_info(&self, file: FilePath) -> BoxFuture<'static, Result<AllocFileInfo, NodeError>> {
        match self.alloc_dir(&file) {
            Ok((_, root)) => Box::pin(fs::info(self.inner.readers.clone(), root, file.path)),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    fn read_file(&self, read: FileRead) -> BoxFuture<'static, Result<BoxStream<'static, Result<FilePiece, NodeError>>, NodeError>> {
        match self.alloc_dir(&read.file) {
            Ok((runner, root)) => Box::pin(fs::read(self.inner.readers.clone(), root, runner, read)),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    fn alloc_usage(&self, alloc: AllocId) -> BoxFuture<'static, Result<AllocResourceUsage, NodeError>> {
        let (entry, inner) = (self.inner.registry.get(&alloc), self.inner.clone());
        Box::pin(async move {
            let Some(entry) = entry else { return Err(NodeError::UnknownAlloc(alloc)) };
            let usage = inner.sampler.clone().alloc_usage(alloc, entry.runner.processes().await, inner.components.host.node()).await?;
            Ok(usage::devices::add_task_stats(inner.nvidia.clone(), entry.alloc, usage).await)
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
        let (sessions, exe) = (self.inner.sessions.clone(), self.inner.components.host.config.exe.clone());
        match self.inner.registry.get(&request.alloc) {
            Some(entry) => Box::pin(exec::exec(sessions, exe, entry, request, input)),
            None => Box::pin(ready(Err(NodeError::UnknownAlloc(request.alloc)))),
        }
    }

    fn collect_folders(&self, only: Option<AllocId>) -> BoxFuture<'static, Result<usize, NodeError>> {
        let (collector, registry) = (self.inner.collector.clone(), self.inner.registry.clone());
        Box::pin(async move {
            if let Some(entry) = only.as_ref().and_then(|only| registry.get(only)) {
                // Wait for the cleanup: the servers learn that the tasks have exited shortly before the allocation's resources are
                // released.
                let _ = tokio::time::timeout(CLEANUP_TIMEOUT, entry.runner.wait_for_cleanup()).await;
            }
            collector.flush_logs(only.as_ref()).await;
            collector.collect(only, "that was requested through the API").await
        })
    }

    fn collect_images(&self) -> BoxFuture<'static, Result<(), NodeError>> {
        let collector = self.inner.collector.clone();
        // The removal goes on if the caller stops waiting.
        let removal = floe_node::spawn(async move { collector.remove_unused_images(Duration::ZERO).await });
        Box::pin(async { removal.await.map_err(|error| NodeError::Failed(error.to_string()))? })
    }

    fn make_volume(&self, volume: HostVolume) -> BoxFuture<'static, Result<MadeHostVolume, NodeError>> {
        Box::pin(volumes::create(self.inner.provisioner.clone(), volume))
    }

    fn remove_volume(&self, volume: HostVolume) -> BoxFuture<'static, Result<(), NodeError>> {
        Box::pin(volumes::remove(self.inner.provisioner.clone(), volume))
    }

    fn run_volume_step(&self, request: StepRequest) -> BoxFuture<'static, StepStatus> {
        Box::pin(self.inner.volume_operations.clone().step(request))
    }

    fn find_image_files(&self, allocs: Vec<AllocId>) -> BoxFuture<'static, Result<Vec<ImageFiles>, NodeError>> {
        let paths = self.inner.components.host.paths.clone();
        let entries: Vec<_> = allocs.iter().filter_map(|id| self.inner.registry.get(id)).collect();
        let find = move || entries.iter().map(|entry| image_files::find(&paths, &entry.alloc)).collect::<Result<Vec<_>, _>>();
        Box::pin(async move {
            let found = floe_node::spawn_blocking(find).await.map_err(|error| NodeError::Invalid(error.to_string()))?;
            Ok(found.map_err(NodeError::Invalid)?.concat())
        })
    }

    fn keep_image_files(&self, files: ImageFiles) -> BoxFuture<'static, Result<(), NodeError>> {
        let (paths, entry) = (self.inner.components.host.paths.clone(), self.inner.registry.get(&files.alloc));
        let restart = self.act(ActRequest { alloc: files.alloc.clone(), task: Some(files.task.clone()), action: TaskAction::Restart });
        Box::pin(async move {
            let entry = entry.ok_or_else(|| NodeError::UnknownAlloc(files.alloc.clone()))?;
            let recorded = floe_node::spawn_blocking(move || image_files::record(&paths, &entry.alloc, &files)).await;
            if !recorded.map_err(|error| NodeError::Invalid(error.to_string()))?.map_err(NodeError::Invalid)? {
                return Ok(());
            }
            match restart.await {
                // A task between two runs makes the copy when it starts.
                Ok(()) | Err(ActError::NotRunning(_)) => Ok(()),
                Err(error) => Err(NodeError::Invalid(format!("restart the task: {error}"))),
            }
        })
    }

    fn read_volume(&self, request: ReadVolume, input: ByteStream) -> BoxFuture<'static, Result<ByteStream, NodeError>> {
        let (operations, exe) = (self.inner.volume_operations.clone(), self.inner.components.host.config.exe.clone());
        Box::pin(async move {
            let path = operations.path(&request.volume).await.map_err(NodeError::Invalid)?;
            transfer::serve(exe, path, request.read, input).await.map_err(NodeError::Invalid)
        })
    }

    fn call_csi(&self, call: floe_api::rpc::CsiCall) -> BoxFuture<'static, Result<floe_api::rpc::CsiReply, floe_api::rpc::CsiError>> {
        let components = self.inner.components.clone();
        Box::pin(async move { components.csi.serve(call).await })
    }

    fn metadata(&self, updates: BTreeMap<String, Option<String>>) -> BoxFuture<'static, Result<NodeMetadata, NodeError>> {
        let inner = self.inner.clone();
        Box::pin(async move { metadata::update(&inner.metadata, &inner.components.db, &inner.components.host, updates).await })
    }

    fn read_records(&self, request: ReadRecords) -> BoxFuture<'static, Result<Records, NodeError>> {
        let inner = self.inner.clone();
        Box::pin(async move {
            let image = match &request {
                ReadRecords::Image(name) => {
                    Some(crate::steps::inspect_image(&inner.components.images, name).await.map_err(NodeError::Failed)?)
                }
                _ => None,
            };
            let traffic = inner.components.services.traffic.clone().ok_or("it is not an ingress node");
            // The leader's polls read only memory, and must not wait for users' queries.
            let is_poll = matches!(request, ReadRecords::Traffic(_));
            let permit = if is_poll { None } else { inner.record_readers.clone().acquire_owned().await.ok() };
            let read = floe_node::spawn_blocking(move || {
                let (_permit, mut records) = (permit, Records::default());
                match request {
                    ReadRecords::Image(_) => records.image = image,
                    ReadRecords::History(query) => records.history = inner.components.processes.history.read(&query)?,
                    ReadRecords::Traffic(cursor) => records.traffic = traffic?.report(cursor),
                    ReadRecords::RequestLog(query) => records.log = traffic?.search(&query)?,
                }
                Ok(records)
            });
            read.await.unwrap_or_else(|error| Err(error.to_string())).map_err(NodeError::Failed)
        })
    }

    fn host_usage(&self) -> BoxFuture<'static, Result<HostStats, NodeError>> {
        let inner = self.inner.clone();
        Box::pin(async move {
            let host = &inner.components.host;
            let usage = inner.sampler.clone().host_usage(host.paths.clone(), host.node()).await?;
            let log_forwarders = inner.collector.forwarders.status().into_iter().map(forward::stats).collect();
            let devices = usage::devices::node_stats(inner.nvidia.clone(), &host.node()).await;
            Ok(HostStats { log_forwarders, devices, ..usage })
        })
    }
}

impl Client {
    /// Looks up an allocation whose logs have not been deleted.
    fn entry_with_logs(&self, alloc: &AllocId) -> Result<Entry, LogError> {
        let entry = self.inner.registry.get(alloc).ok_or_else(|| LogError::UnknownAlloc(alloc.clone()))?;
        match self.inner.collector.missing_dir_reason(&entry) {
            Some(reason) => Err(LogError::Collected(reason)),
            None => Ok(entry),
        }
    }

    /// The runner and the directory of the allocation on this node that has `file`.
    fn alloc_dir(&self, file: &FilePath) -> Result<(RunnerHandle, std::path::PathBuf), NodeError> {
        let id = &file.alloc;
        let entry = self.inner.registry.get(id).ok_or_else(|| NodeError::UnknownAlloc(id.clone()))?;
        if let Some(reason) = self.inner.collector.missing_file_reason(&entry, &file.path) {
            return Err(NodeError::NotFound(format!("no such file or directory: {reason}")));
        }
        Ok((entry.runner, self.inner.components.host.paths.alloc(id).root))
    }
}
