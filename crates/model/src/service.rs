//! Services: their definitions in a job, and the registrations used for discovery.

pub mod connect;
pub mod feed;
mod health;
pub mod ingress;
mod interpolation;
pub mod proxy;
pub mod requirements;
pub mod routes;
mod routing;

pub use health::{CheckState, CheckStates, CheckStatus};
pub use interpolation::ServiceValues;
pub use routing::{DEFAULT_SERVICE_PORT, Routing};

use crate::{AllocId, JobId, Namespace, NodeId, StringMap, consul::ConsulConnect, task::WorkloadIdentity, time::Nanos};
use std::collections::BTreeMap;

wire! {
    /// A service that a group or task registers.
    pub struct Service {
        "Name" name: String,
        "Tags" tags: Vec<String>,
        "CanaryTags" canary_tags: Vec<String>,
        "EnableTagOverride" enable_tag_override: bool,
        "PortLabel" port_label: String,
        "AddressMode" address_mode: String,
        "Address" address: String,
        "Checks" checks: Vec<ServiceCheck>,
        "CheckRestart" check_restart: Option<CheckRestart>,
        "Connect" connect: Option<ConsulConnect>,
        "Meta" meta: StringMap,
        "CanaryMeta" canary_meta: StringMap,
        "TaggedAddresses" tagged_addresses: StringMap,
        "TaskName" task_name: String,
        "OnUpdate" on_update: String,
        "Identity" identity: Option<WorkloadIdentity>,
        "Weights" weights: Option<ServiceWeights>,
        /// `nomad` for the cluster's own registry, `consul` for Consul.
        "Provider" provider: String,
        "Cluster" cluster: String,
        "Kind" kind: String,
        /// The host names under which ingress nodes serve this service over HTTPS.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        "Hostnames" hostnames: Vec<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        "Ingress" ingress: Option<Box<routes::Ingress>>,
    }

    /// Weights of a service's instances in DNS.
    pub struct ServiceWeights {
        "Passing" passing: i64,
        "Warning" warning: i64,
    }

    /// Restart a task whose check fails.
    pub struct CheckRestart {
        "Limit" limit: i64,
        "Grace" grace: Option<Nanos>,
        "IgnoreWarnings" ignore_warnings: bool,
    }

    /// A health check of a service.
    pub struct ServiceCheck {
        "Name" name: String,
        "Type" check_type: String,
        "Command" command: String,
        "Args" args: Vec<String>,
        "Path" path: String,
        "Protocol" protocol: String,
        "PortLabel" port_label: String,
        "Expose" expose: bool,
        "AddressMode" address_mode: String,
        "Advertise" advertise: String,
        "Interval" interval: Nanos,
        "Timeout" timeout: Nanos,
        "InitialStatus" initial_status: String,
        "Notes" notes: String,
        "TLSServerName" tls_server_name: String,
        "TLSSkipVerify" tls_skip_verify: bool,
        "Header" header: BTreeMap<String, Vec<String>>,
        "Method" method: String,
        "CheckRestart" check_restart: Option<CheckRestart>,
        "GRPCService" grpc_service: String,
        "GRPCUseTLS" grpc_use_tls: bool,
        "TaskName" task_name: String,
        "SuccessBeforePassing" success_before_passing: i64,
        "FailuresBeforeCritical" failures_before_critical: i64,
        "FailuresBeforeWarning" failures_before_warning: i64,
        "Body" body: String,
        "OnUpdate" on_update: String,
        /// floe extension: the check passes in this role, and its failure in another one is no fault.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        "Role" role: Option<crate::role::CheckRole>,
    }

    /// A registered instance of a service.
    pub struct ServiceRegistration {
        "ID" id: String,
        "ServiceName" service_name: String,
        "Namespace" namespace: Namespace,
        "NodeID" node_id: NodeId,
        "Datacenter" datacenter: String,
        "JobID" job_id: JobId,
        "AllocID" alloc_id: AllocId,
        "Tags" tags: Vec<String>,
        "Address" address: String,
        "Port" port: i64,
        /// The worst status among the instance's checks.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        "Status" status: Option<CheckStatus>,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        "Meta" meta: StringMap,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        "TaggedAddresses" tagged_addresses: StringMap,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        "Weights" weights: Option<ServiceWeights>,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        "Provider" provider: String,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        "NodeName" node_name: String,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        "NodeAddress" node_address: String,
        /// How traffic for the service's virtual IP address and from ingress nodes reaches the instance; `None` if it cannot.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        "Routing" routing: Option<Box<Routing>>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        "Hostnames" hostnames: Vec<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        "Exposure" exposure: Option<Box<routes::Exposure>>,
        /// Set for a `connect` service: the node through which callers with a declared upstream reach the instance.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        "Connect" connect: Option<Box<feed::ConnectNode>>,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }
}

impl ServiceRegistration {
    /// The instance's weights, which are 1 unless the job sets them.
    pub fn effective_weights(&self) -> ServiceWeights {
        self.weights.clone().unwrap_or(ServiceWeights { passing: 1, warning: 1 })
    }

    /// The tagged addresses as name, host and port. An address without a port gets the service's port.
    pub fn tagged_endpoints(&self) -> impl Iterator<Item = (&str, &str, i64)> {
        self.tagged_addresses.iter().map(|(name, address)| {
            let split = address.rsplit_once(':').filter(|(host, _)| host.ends_with(']') || !host.contains(':'));
            let (host, port) = split.and_then(|(host, port)| Some((host, port.parse().ok()?))).unwrap_or((address, self.port));
            (name.as_str(), host.trim_matches(['[', ']']), port)
        })
    }
}

/// The built-in service provider.
pub const PROVIDER_NATIVE: &str = "nomad";
/// The provider in jobs written for Consul. floe's own registry handles these services too, and also registers them in a node's Consul
/// agent if it has one.
pub const PROVIDER_CONSUL: &str = "consul";
