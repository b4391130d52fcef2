//! `floe service ...`.

use crate::{
    args::ServiceInfoArgs,
    output::{self, Layout, REGION, View, either, floe_only, pairs, row, table},
};
use anyhow::bail;
use floe_api::{ApiClient, Rows};
use floe_model::ServiceRegistration;
use std::collections::BTreeSet;

pub(super) async fn list(client: &ApiClient, json: bool) -> anyhow::Result<View> {
    View::json_or(json, &client.services().await?, |namespaces| {
        let services = namespaces.iter().flat_map(|n| n.services.iter().map(|service| (&n.namespace, service)));
        let header = row!["Service Name", super::connect::namespace_column(client), "Tags"];
        table(header, services, |(namespace, s)| row![s.service_name, namespace, format!("[{}]", s.tags.join(","))])
            .or(either("No services found", "No service registrations found"))
    })
}

pub(super) async fn info(client: &ApiClient, args: &ServiceInfoArgs) -> anyhow::Result<View> {
    let (name, verbose) = (&args.service, args.verbose);
    let instances = client.service(name, Rows::filtered(args.filter.as_deref())).await?;
    if args.json {
        return View::json(&instances);
    }
    if instances.is_empty() && args.filter.is_some() {
        bail!("no instance of service {name:?} matches the filter");
    }
    if instances.is_empty() {
        bail!("no service {name:?} found; floe service list{REGION} shows all services");
    }
    let list = table(row!["Job ID", "Address", "Tags", "Node ID", "Alloc ID", floe_only("Status")], &instances, |i| {
        let (node, alloc) = (output::id(&i.node_id, verbose), output::id(&i.alloc_id, verbose));
        row![i.job_id, address(i), format!("[{}]", i.tags.join(",")), node, alloc, output::status(i.health().as_str())]
    });
    let list = if verbose { View::either(list, View::paragraphs(instances.iter().map(describe))) } else { list };
    let endpoints: BTreeSet<String> = instances.iter().flat_map(endpoints_of).collect();
    Ok(list.then(endpoints.iter().map(View::line).collect::<View>().titled_if_any("Reachable At").only(Layout::Floe)))
}

fn address(i: &ServiceRegistration) -> String {
    if i.port > 0 { format!("{}:{}", i.address, i.port) } else { i.address.clone() }
}

fn describe(i: &ServiceRegistration) -> View {
    pairs![
        ("ID", i.id),
        ("Service Name", i.service_name),
        ("Namespace", i.namespace),
        ("Job ID", i.job_id),
        ("Alloc ID", i.alloc_id),
        ("Node ID", i.node_id),
        ("Datacenter", i.datacenter),
        ("Address", address(i)),
        ("Tags", format!("[{}]", i.tags.join(",")))
    ]
}

/// The names at which callers can reach an instance.
fn endpoints_of(i: &ServiceRegistration) -> impl Iterator<Item = String> {
    let address = i.routing.as_ref().map(|routing| format!("{}.{}.service.floe:{}", i.service_name, i.namespace, routing.service_port));
    let upstream = i.connect.as_ref().map(|_| format!("connect upstream {:?}", i.service_name));
    address.into_iter().chain(upstream).chain(i.hostnames.iter().map(|host| format!("https://{host}")))
}
