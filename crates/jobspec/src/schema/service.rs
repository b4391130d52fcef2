//! Services and their checks.

use super::{COUNT, Child, EMPTY, INT, Kind, Schema, attr, connect::CONNECT, many, one, task::IDENTITY};

pub(super) static SERVICE: Schema = Schema {
    attrs: &[
        attr("name", "Name", Kind::Text),
        attr("provider", "Provider", Kind::Text),
        attr("port", "PortLabel", Kind::Text),
        attr("address", "Address", Kind::Text),
        attr("address_mode", "AddressMode", Kind::Text),
        attr("tags", "Tags", Kind::TextList),
        attr("canary_tags", "CanaryTags", Kind::TextList),
        attr("enable_tag_override", "EnableTagOverride", Kind::Bool),
        attr("meta", "Meta", Kind::TextMap),
        attr("canary_meta", "CanaryMeta", Kind::TextMap),
        attr("tagged_addresses", "TaggedAddresses", Kind::TextMap),
        attr("task", "TaskName", Kind::Text),
        attr("on_update", "OnUpdate", Kind::Text),
        attr("cluster", "Cluster", Kind::Text),
        attr("kind", "Kind", Kind::Text),
        attr("hostnames", "Hostnames", Kind::TextList),
    ],
    children: CHILDREN,
    ..EMPTY
};

const CHILDREN: &[Child] = &[
    many("check", "Checks", &CHECK),
    one("check_restart", "CheckRestart", &CHECK_RESTART),
    one("connect", "Connect", &CONNECT),
    one("identity", "Identity", &IDENTITY),
    one("ingress", "Ingress", &INGRESS),
    one("weights", "Weights", &WEIGHTS),
];

static INGRESS: Schema = Schema {
    attrs: &[
        attr("paths", "Paths", Kind::TextList),
        attr("strip_path", "StripPath", Kind::Bool),
        attr("compress", "Compress", Kind::Bool),
        attr("maintenance", "Maintenance", Kind::Bool),
        attr("maintenance_page", "MaintenancePage", Kind::Text),
        attr("tolerated_error_rate", "ToleratedErrorRate", Kind::Int(0, 100)),
        attr("tolerated_latency", "ToleratedLatency", Kind::Duration),
        attr("protocol", "Protocol", Kind::Text),
        attr("allow", "Allow", Kind::TextList),
        attr("basic_auth", "BasicAuth", Kind::TextMap),
        attr("request_headers", "RequestHeaders", Kind::TextMap),
        attr("response_headers", "ResponseHeaders", Kind::TextMap),
        attr("canary_traffic", "CanaryTraffic", Kind::Bool),
        attr("canary_hostnames", "CanaryHostnames", Kind::TextList),
    ],
    children: &[many("redirect", "Redirects", &REDIRECT)],
    ..EMPTY
};

static REDIRECT: Schema = Schema {
    attrs: &[
        attr("host", "Host", Kind::Text),
        attr("path", "Path", Kind::Text),
        attr("exact", "Exact", Kind::Bool),
        attr("to", "To", Kind::Text),
        attr("status", "Status", INT),
    ],
    required: &["to"],
    ..EMPTY
};

static WEIGHTS: Schema = Schema { attrs: &[attr("passing", "Passing", INT), attr("warning", "Warning", INT)], ..EMPTY };

static CHECK_RESTART: Schema = Schema {
    attrs: &[attr("limit", "Limit", COUNT), attr("grace", "Grace", Kind::Duration), attr("ignore_warnings", "IgnoreWarnings", Kind::Bool)],
    ..EMPTY
};

static CHECK: Schema = Schema {
    attrs: &[
        attr("name", "Name", Kind::Text),
        attr("type", "Type", Kind::Text),
        attr("command", "Command", Kind::Text),
        attr("args", "Args", Kind::TextList),
        attr("path", "Path", Kind::Text),
        attr("protocol", "Protocol", Kind::Text),
        attr("port", "PortLabel", Kind::Text),
        attr("expose", "Expose", Kind::Bool),
        attr("address_mode", "AddressMode", Kind::Text),
        attr("advertise", "Advertise", Kind::Text),
        attr("interval", "Interval", Kind::Duration),
        attr("timeout", "Timeout", Kind::Duration),
        attr("initial_status", "InitialStatus", Kind::Text),
        attr("notes", "Notes", Kind::Text),
        attr("tls_server_name", "TLSServerName", Kind::Text),
        attr("tls_skip_verify", "TLSSkipVerify", Kind::Bool),
        attr("header", "Header", Kind::TextListMap),
        attr("method", "Method", Kind::Text),
        attr("body", "Body", Kind::Text),
        attr("grpc_service", "GRPCService", Kind::Text),
        attr("grpc_use_tls", "GRPCUseTLS", Kind::Bool),
        attr("task", "TaskName", Kind::Text),
        attr("success_before_passing", "SuccessBeforePassing", COUNT),
        attr("failures_before_critical", "FailuresBeforeCritical", COUNT),
        attr("failures_before_warning", "FailuresBeforeWarning", COUNT),
        attr("role", "Role", Kind::Enum(super::check_enum::<floe_model::role::CheckRole>)),
        attr("on_update", "OnUpdate", Kind::Text),
    ],
    children: &[one("check_restart", "CheckRestart", &CHECK_RESTART)],
    ..EMPTY
};
