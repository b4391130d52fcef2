//! `floe service ...`.

use crate::{
    args::ServiceInfoArgs,
    output::{self, columns},
};
use anyhow::bail;
use floe_api::{ApiClient, Rows};
use floe_model::ServiceRegistration;
use std::{collections::BTreeSet, process::ExitCode};

pub(super) async fn list(client: &ApiClient, json: bool) -> anyhow::Result<ExitCode> {
    let namespaces = client.services().await?;
    if json {
        output::json(&namespaces)?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut rows = vec![["Service Name", "Tags"].map(output::bold).to_vec()];
    for service in namespaces.iter().flat_map(|n| &n.services) {
        rows.push(vec![service.service_name.clone(), format!("[{}]", service.tags.join(","))]);
    }
    super::tenancy::add_namespace_column(client, &mut rows, namespaces.iter().flat_map(|n| n.services.iter().map(|_| &n.namespace)));
    output::line(if rows.len() == 1 { "No services found".to_owned() } else { columns(&rows) });
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn info(client: &ApiClient, args: &ServiceInfoArgs) -> anyhow::Result<ExitCode> {
    let (name, verbose) = (&args.service, args.verbose);
    let instances = client.service(name, Rows::filtered(args.filter.as_deref())).await?;
    if args.json {
        output::json(&instances)?;
        return Ok(ExitCode::SUCCESS);
    }
    if instances.is_empty() && args.filter.is_some() {
        bail!("no instance of service {name:?} matches the filter");
    }
    if instances.is_empty() {
        bail!("no service {name:?} found; floe service list shows all services");
    }
    let mut rows = vec![["Job ID", "Address", "Tags", "Node ID", "Alloc ID", "Status"].map(output::bold).to_vec()];
    for i in &instances {
        let address = if i.port > 0 { format!("{}:{}", i.address, i.port) } else { i.address.clone() };
        let ids = [output::id(i.node_id.as_str(), verbose), output::id(i.alloc_id.as_str(), verbose)];
        let status = vec![output::status(i.health().as_str())];
        rows.push([vec![i.job_id.to_string(), address, format!("[{}]", i.tags.join(","))], ids.to_vec(), status].concat());
    }
    output::line(columns(&rows));
    let endpoints: BTreeSet<String> = instances.iter().flat_map(endpoints_of).collect();
    if !endpoints.is_empty() {
        output::title("Reachable At");
        endpoints.into_iter().for_each(output::line);
    }
    Ok(ExitCode::SUCCESS)
}

/// The names at which callers can reach an instance.
fn endpoints_of(i: &ServiceRegistration) -> impl Iterator<Item = String> {
    let address = i.routing.as_ref().map(|routing| format!("{}.{}.service.floe:{}", i.service_name, i.namespace, routing.service_port));
    let upstream = i.connect.as_ref().map(|_| format!("connect upstream {:?}", i.service_name));
    address.into_iter().chain(upstream).chain(i.hostnames.iter().map(|host| format!("https://{host}")))
}
