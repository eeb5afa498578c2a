//! The subcommands of `SENTINEL` with which clients find a node; see `crate::sentinel`.

use evenkeel_node::node::{AnnouncedAddress, FailoverError, RedisNode};
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::{FLAG_LOADING, FLAG_NO_MULTI, Spec};

use super::registry::Row;
use super::{CommandContext, NEEDS_NODE, Outcome, container};
use crate::security::rules::{admin, any_user};
use crate::sentinel::{is_service_name, run_id};
use crate::service::Service;

/// Clients take this for a sentinel that cannot answer, and ask the next.
const NO_MASTER: &str = "ERR No such master with that name: this node knows no node that is ready";

/// What a node knows of the cluster, for one client.
struct View {
    /// The first is the master.
    nodes: Vec<RedisNode>,
    /// Stands for this node's host if that is unspecified.
    local_host: String,
    is_on_sentinel_port: bool,
}

#[rustfmt::skip] // One row per line.
pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let mut rows = vec![
        Row::new(spec("sentinel|failover", 3, "Sends clients to another node."), admin, |ctx| fail_over(ctx).into()),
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

/// Returns the host and the port of the master, if the client's node is among the replicas that `listen.sentinel` lists.
pub(super) fn other_master<S: Service>(ctx: &CommandContext<'_, S>) -> Option<(String, u16)> {
    ctx.shared.sentinel.port.get()?;
    let view = View::of(ctx).ok()?;
    let master = view.nodes.first().filter(|master| !master.is_this_node)?;
    Some((view.host_of(&master.redis).to_owned(), master.redis.port))
}

/// Returns the line of `INFO` about each listed service.
pub(super) fn summaries<S: Service>(ctx: &CommandContext<'_, S>) -> Vec<String> {
    let Ok(view) = View::of(ctx) else { return Vec::new() };
    let Some(master) = view.nodes.first() else { return Vec::new() };
    let summary = |name: &String| {
        format!(
            "name={name},status=ok,address={}:{},slaves={},sentinels={}",
            view.host_of(&master.redis),
            master.redis.port,
            view.listed_replicas().count(),
            view.other_sentinels().count() + 1,
        )
    };
    ctx.shared.sentinel.listed_names().iter().map(summary).collect()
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
    let view = View::of(ctx)?;
    let names = ctx.shared.sentinel.listed_names();
    let known = names.iter().filter(|_| !view.nodes.is_empty());
    Ok(Reply::Array(known.map(|name| view.master(name)).collect()).into())
}

fn fail_over<S: Service>(ctx: &CommandContext<'_, S>) -> Result<Outcome, String> {
    if !ctx.client.is_on_sentinel_port.get() {
        return Err(
            "ERR unknown subcommand 'FAILOVER' on this port: use `listen.sentinel`".to_owned()
        );
    }
    let node = ctx.shared.service.node().ok_or(NEEDS_NODE)?;
    Ok(Outcome::pending(async move {
        match node.fail_over_redis_port().await {
            Ok(()) => Reply::OK,
            Err(FailoverError::NoOtherNode) => Reply::error("NOGOODSLAVE no other node is ready"),
            Err(FailoverError::TimedOut) => Reply::error(
                "ERR the master has not given way: it may be unreachable, or run a release before 0.5.0",
            ),
        }
    }))
}

impl View {
    fn of<S: Service>(ctx: &CommandContext<'_, S>) -> Result<View, String> {
        let is_on_sentinel_port = ctx.client.is_on_sentinel_port.get();
        if !is_on_sentinel_port && !ctx.client.is_on_redis_port() {
            return Err(
                "ERR SENTINEL works only on the port for Redis applications (`listen.redis`), and on \
                 `listen.sentinel`"
                    .to_owned(),
            );
        }
        Ok(View {
            nodes: ctx.shared.redis_nodes(),
            local_host: ctx.client.local_address.ip().to_string(),
            is_on_sentinel_port,
        })
    }

    fn address(&self, _service: &str) -> Reply {
        let Some(master) = self.nodes.first() else { return Reply::NullArray };
        let port = master.redis.port.to_string();
        Reply::Array(vec![Reply::bulk(self.host_of(&master.redis)), Reply::bulk(port)])
    }

    fn master(&self, service: &str) -> Reply {
        let Some(master) = self.nodes.first() else { return Reply::error(NO_MASTER) };
        let details = [
            ("role-reported", "master".to_owned()),
            ("num-slaves", self.listed_replicas().count().to_string()),
            ("num-other-sentinels", self.other_sentinels().count().to_string()),
            ("quorum", "1".to_owned()),
        ];
        self.describe((master, &master.redis), service, "master", &details)
    }

    fn replicas(&self, _service: &str) -> Reply {
        let Some(master) = self.nodes.first() else { return Reply::Array(Vec::new()) };
        let details = [
            ("role-reported", "slave".to_owned()),
            ("master-link-status", "ok".to_owned()),
            ("master-host", self.host_of(&master.redis).to_owned()),
            ("master-port", master.redis.port.to_string()),
        ];
        let describe = |node: &RedisNode| {
            let name = format!("{}:{}", self.host_of(&node.redis), node.redis.port);
            self.describe((node, &node.redis), &name, "slave", &details)
        };
        Reply::Array(self.listed_replicas().map(describe).collect())
    }

    fn sentinels(&self, _service: &str) -> Reply {
        let describe = |(node, address): (&RedisNode, &AnnouncedAddress)| {
            self.describe((node, address), &node.name, "sentinel", &[])
        };
        Reply::Array(self.other_sentinels().map(describe).collect())
    }

    /// Only a node with `listen.sentinel` answers `ROLE` as a replica.
    fn listed_replicas(&self) -> impl Iterator<Item = &RedisNode> {
        self.nodes
            .iter()
            .skip(1)
            .filter(|node| !self.is_on_sentinel_port || node.sentinel.is_some())
    }

    /// Returns the other nodes, each with its port of the kind that the client uses.
    fn other_sentinels(&self) -> impl Iterator<Item = (&RedisNode, &AnnouncedAddress)> {
        let others = self.nodes.iter().filter(|node| !node.is_this_node);
        others.filter_map(|node| match self.is_on_sentinel_port {
            true => Some((node, node.sentinel.as_ref()?)),
            false => Some((node, &node.redis)),
        })
    }

    fn describe(
        &self,
        (node, address): (&RedisNode, &AnnouncedAddress),
        name: &str,
        flags: &str,
        details: &[(&str, String)],
    ) -> Reply {
        // Predis reads these by their positions.
        let common = [
            ("name", name.to_owned()),
            ("ip", self.host_of(address).to_owned()),
            ("port", address.port.to_string()),
            ("runid", run_id(node)),
            ("flags", flags.to_owned()),
        ];
        let field = |(name, value): &(&str, String)| (Reply::bulk(name), Reply::bulk(value));
        Reply::Map(common.iter().chain(details).map(field).collect())
    }

    fn host_of<'a>(&'a self, address: &'a AnnouncedAddress) -> &'a str {
        address.host.as_deref().unwrap_or(&self.local_host)
    }
}
