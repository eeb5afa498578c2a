//! The subcommands of `SENTINEL` with which clients find a node; see `crate::sentinel`.

use evenkeel_node::node::RedisNode;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::{FLAG_LOADING, FLAG_NO_MULTI, Spec};

use super::registry::Row;
use super::{CommandContext, NEEDS_NODE, Outcome, container};
use crate::security::rules::any_user;
use crate::sentinel::is_service_name;
use crate::service::Service;

/// Clients take this for a sentinel that cannot answer, and ask the next.
const NO_MASTER: &str = "ERR No such master with that name: this node knows no node that is ready";

/// What a node knows of the cluster, for one client.
struct View {
    /// The first is the master.
    nodes: Vec<RedisNode>,
    /// Stands for this node's host if that is unspecified.
    local_host: String,
}

#[rustfmt::skip] // One row per line.
pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let mut rows = vec![
        Row::new(spec("sentinel|get-master-addr-by-name", 3, "Returns the address of the node to connect to."), any_user, |ctx| about_service(ctx, View::address)),
        Row::new(spec("sentinel|master", 3, "Describes the node to connect to."), any_user, |ctx| about_service(ctx, View::master)),
        Row::new(spec("sentinel|masters", 2, "Describes that node for each listed service name."), any_user, |ctx| masters(ctx).into()),
        Row::new(spec("sentinel|replicas", 3, "Describes the other nodes that are ready."), any_user, |ctx| about_service(ctx, View::replicas)),
        Row::new(spec("sentinel|slaves", 3, "Describes the other nodes that are ready."), any_user, |ctx| about_service(ctx, View::replicas)),
        Row::new(spec("sentinel|sentinels", 3, "Describes the ready nodes besides this one."), any_user, |ctx| about_service(ctx, View::sentinels)),
    ];
    rows.extend(container(spec("sentinel", -2, "Finds a node that is ready."), "sentinel|help"));
    rows
}

fn spec(name: &'static str, arity: i8, summary: &'static str) -> Spec {
    Spec::new(name, arity, FLAG_LOADING | FLAG_NO_MULTI, summary).in_group("sentinel", "2.8.4")
}

fn about_service<S: Service>(
    ctx: &CommandContext<'_, S>,
    answer: fn(&View, &str) -> Reply,
) -> Outcome {
    let view = match View::of(ctx) {
        Ok(view) => view,
        Err(error) => return Outcome::error(error),
    };
    let name = ctx.arguments.get(2).filter(|name| is_service_name(name));
    let Some(name) = name.and_then(|name| str::from_utf8(name).ok()) else {
        return Outcome::error("ERR a service name must be 1 to 128 visible ASCII characters");
    };
    ctx.shared.sentinel.record_use(name);
    answer(&view, name).into()
}

fn masters<S: Service>(ctx: &CommandContext<'_, S>) -> Result<Outcome, String> {
    let (view, names) = (View::of(ctx)?, ctx.shared.sentinel.listed_names());
    let known = names.iter().filter(|_| !view.nodes.is_empty());
    Ok(Reply::Array(known.map(|name| view.master(name)).collect()).into())
}

impl View {
    fn of<S: Service>(ctx: &CommandContext<'_, S>) -> Result<View, String> {
        if !ctx.client.is_on_redis_port() {
            return Err(
                "ERR SENTINEL works only on the port for Redis applications (`listen.redis`)"
                    .to_owned(),
            );
        }
        let node = ctx.shared.service.node().ok_or(NEEDS_NODE)?;
        Ok(View {
            nodes: node.redis_nodes(),
            local_host: ctx.client.local_address.ip().to_string(),
        })
    }

    fn address(&self, _service: &str) -> Reply {
        let Some(master) = self.nodes.first() else { return Reply::NullArray };
        Reply::Array(vec![Reply::bulk(self.host_of(master)), Reply::bulk(master.port.to_string())])
    }

    fn master(&self, service: &str) -> Reply {
        let Some(master) = self.nodes.first() else { return Reply::error(NO_MASTER) };
        let other_sentinel_count = self.nodes.iter().filter(|node| !node.is_this_node).count();
        let details = [
            ("role-reported", "master".to_owned()),
            ("num-slaves", (self.nodes.len() - 1).to_string()),
            ("num-other-sentinels", other_sentinel_count.to_string()),
            ("quorum", "1".to_owned()),
        ];
        self.describe(master, service, "master", &details)
    }

    fn replicas(&self, _service: &str) -> Reply {
        let Some((master, others)) = self.nodes.split_first() else {
            return Reply::Array(Vec::new());
        };
        let details = [
            ("role-reported", "slave".to_owned()),
            ("master-link-status", "ok".to_owned()),
            ("master-host", self.host_of(master).to_owned()),
            ("master-port", master.port.to_string()),
        ];
        let describe = |node: &RedisNode| {
            self.describe(node, &format!("{}:{}", self.host_of(node), node.port), "slave", &details)
        };
        Reply::Array(others.iter().map(describe).collect())
    }

    fn sentinels(&self, _service: &str) -> Reply {
        let others = self.nodes.iter().filter(|node| !node.is_this_node);
        Reply::Array(others.map(|node| self.describe(node, &node.name, "sentinel", &[])).collect())
    }

    fn describe(
        &self,
        node: &RedisNode,
        name: &str,
        flags: &str,
        details: &[(&str, String)],
    ) -> Reply {
        let common = [
            ("name", name.to_owned()),
            ("ip", self.host_of(node).to_owned()),
            ("port", node.port.to_string()),
            ("runid", format!("{:040x}", node.replica_id)),
            ("flags", flags.to_owned()),
        ];
        let field = |(name, value): &(&str, String)| (Reply::bulk(name), Reply::bulk(value));
        Reply::Map(common.iter().chain(details).map(field).collect())
    }

    fn host_of<'a>(&'a self, node: &'a RedisNode) -> &'a str {
        node.host.as_deref().unwrap_or(&self.local_host)
    }
}
