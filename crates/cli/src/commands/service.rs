//! `floe service ...`.

use crate::{
    args::ServiceInfoArgs,
    output::{self, REGION, columns, layout, pairs},
};
use anyhow::bail;
use floe_api::{ApiClient, Rows};
use floe_model::ServiceRegistration;
use std::{collections::BTreeSet, process::ExitCode};

/// What Nomad's layout has instead of an empty table.
const NO_REGISTRATIONS: &str = "No service registrations found";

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
    output::line(if rows.len() == 1 { layout::pick("No services found", NO_REGISTRATIONS).to_owned() } else { columns(&rows) });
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
        bail!("no service {name:?} found; floe service list{REGION} shows all services");
    }
    let rows = instances.iter().map(|i| cells(i, verbose));
    if layout::is_nomad() && verbose {
        // The last cell is floe's own.
        output::line(rows.map(|[keys @ .., _]| pairs(&keys)).collect::<Vec<_>>().join("\n\n"));
    } else {
        output::line(layout::table(&format!("Job ID, Address, Tags, Node ID, Alloc ID{}", layout::pick(", Status", "")), rows));
    }
    let endpoints: BTreeSet<String> = instances.iter().flat_map(endpoints_of).collect();
    if !endpoints.is_empty() && !layout::is_nomad() {
        output::title("Reachable At");
        endpoints.into_iter().for_each(output::line);
    }
    Ok(ExitCode::SUCCESS)
}

fn cells(i: &ServiceRegistration, verbose: bool) -> [(&'static str, String); 10] {
    [
        ("ID", i.id.clone()),
        ("Service Name", i.service_name.clone()),
        ("Namespace", i.namespace.to_string()),
        ("Job ID", i.job_id.to_string()),
        ("Alloc ID", output::id(i.alloc_id.as_str(), verbose)),
        ("Node ID", output::id(i.node_id.as_str(), verbose)),
        ("Datacenter", i.datacenter.clone()),
        ("Address", if i.port > 0 { format!("{}:{}", i.address, i.port) } else { i.address.clone() }),
        ("Tags", format!("[{}]", i.tags.join(","))),
        ("Status", output::status(i.health().as_str())),
    ]
}

/// The names at which callers can reach an instance.
fn endpoints_of(i: &ServiceRegistration) -> impl Iterator<Item = String> {
    let address = i.routing.as_ref().map(|routing| format!("{}.{}.service.floe:{}", i.service_name, i.namespace, routing.service_port));
    let upstream = i.connect.as_ref().map(|_| format!("connect upstream {:?}", i.service_name));
    address.into_iter().chain(upstream).chain(i.hostnames.iter().map(|host| format!("https://{host}")))
}
