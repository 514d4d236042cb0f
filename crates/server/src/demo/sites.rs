//! `meridian demo --standby`: two sites and a view service. They call each other over gRPC, as operators' commands do.

use std::path::Path;
use std::sync::Arc;

use meridian_kv_api::{Kv, SiteRole, SiteStatus};
use meridian_rpc::site::proto::{RoleArbiter, role_request};

use super::{Layout, local};
use crate::commands::ASK_AGAIN;
use crate::site::SiteHost;
use crate::standby::Operator;
use crate::{DemoOptions, Pairing, ServerError, Target};

const NAMES: [&str; 3] = ["east", "west", "views"];

/// The three clusters. The ports for other sites follow the last HTTP port.
pub(super) fn layouts(options: &DemoOptions, data: &Path) -> Vec<Layout> {
    let sizes = [options.nodes, options.nodes, 1];
    let layout = |site: usize| Layout {
        data: data.join(NAMES[site]),
        nodes: sizes[site],
        offset: site * options.nodes,
        rpc_offset: Some(sizes.iter().sum::<usize>() + site * options.nodes),
    };
    (0..NAMES.len()).map(layout).collect()
}

fn addresses(options: &DemoOptions, layout: &Layout) -> Result<Vec<String>, ServerError> {
    let first = layout.rpc_offset.expect("sites have ports for each other");
    (first..first + layout.nodes).map(|at| Ok(local(options.http_port, at)?.to_string())).collect()
}

/// Pairs the sites, unless an earlier run has, and waits until their nodes serve.
pub(super) async fn pair(
    options: &DemoOptions,
    layouts: &[Layout],
    nodes: &[Arc<SiteHost>],
) -> Result<(), ServerError> {
    let [east, west, views] = [0, 1, 2].map(|site| addresses(options, &layouts[site]));
    let (east, west, views) = (east?, west?, views?);
    let operator = |nodes: &[String]| Operator::new(&Target::new(nodes[0].clone(), None));
    if operator(&west)?.report().await?.name.is_empty() {
        let pairing = Pairing {
            primary: east.clone(),
            name: NAMES[1].into(),
            primary_name: Some(NAMES[0].into()),
            reached_at: Vec::new(),
        };
        operator(&west)?.ask(pairing.request()).await?;
        operator(&east)?
            .ask(role_request::Kind::Arbiter(RoleArbiter { addresses: views, force: false }))
            .await?;
    }
    let members: Vec<_> = nodes.iter().filter_map(|host| host.member()).collect();
    while members.iter().any(|member| is_starting(&member.gateway.site())) {
        tokio::time::sleep(ASK_AGAIN).await;
    }
    for (name, layout) in NAMES.iter().zip(layouts) {
        println!(
            "{name}: postgresql://root@{}/defaultdb console: http://{}/#standby --host {}",
            local(options.pg_port, layout.offset)?,
            local(options.http_port, layout.offset)?,
            addresses(options, layout)?[0]
        );
    }
    Ok(())
}

fn is_starting(site: &SiteStatus) -> bool {
    match site.role {
        SiteRole::Primary => !site.is_open(meridian_node::machine_time()),
        SiteRole::Standby => site.frontier.is_none(),
        SiteRole::Alone | SiteRole::Closed => false,
    }
}
