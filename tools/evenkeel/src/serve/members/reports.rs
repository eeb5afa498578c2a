//! Passes the readiness and the metrics of the further members to the first, whose listeners answer for the server.

use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Mutex;
use std::time::Duration;

use evenkeel_gateway::gateway::{Gateway, Siblings};
use evenkeel_node::node::Node;
use evenkeel_runtime::{Either, either, next_tick, timeout};
use futures_util::future::{FutureExt, LocalBoxFuture, join_all};
use tokio::sync::{mpsc, oneshot};

use super::{Member, lock};

const READINESS_INTERVAL: Duration = Duration::from_millis(100);
/// A scrape leaves out a member that is busy for longer.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of scrapes that may wait for one member.
const SCRAPE_COUNT_MAX: usize = 16;

/// By the number of each further member that has started.
#[derive(Default)]
pub(super) struct Reports(Mutex<BTreeMap<u8, Report>>);

struct Report {
    readiness: Result<(), String>,
    scrapes: mpsc::Sender<oneshot::Sender<String>>,
}

/// The server, as the gateway of one member sees it.
struct View {
    member: Member,
    node: Weak<Node>,
}

impl Member {
    /// Tells the gateway of a member with siblings about them.
    pub(in crate::serve) fn attach(&self, gateway: &Gateway, node: &Rc<Node>) {
        if self.has_siblings() {
            gateway.set_siblings(Rc::new(View { member: self.clone(), node: Rc::downgrade(node) }));
        }
    }

    /// Keeps the report of a further member current, and answers the scrapes.
    pub(in crate::serve) async fn report(&self, node: &Node, gateway: &Gateway) -> ! {
        let (scrapes, mut received) = mpsc::channel(SCRAPE_COUNT_MAX);
        loop {
            let report = Report { readiness: node.own_readiness(), scrapes: scrapes.clone() };
            lock(&self.server.reports.0).insert(self.number, report);

            let next = either(received.recv(), next_tick(READINESS_INTERVAL)).await;
            if let Either::Left(Some(scrape)) = next {
                let _or_too_late = scrape.send(gateway.metrics_text());
            }
        }
    }
}

impl Siblings for View {
    fn own_number(&self) -> u8 {
        self.member.number
    }

    /// Only the members that have joined count, because no shard needs the others.
    fn check_readiness(&self) -> Result<(), String> {
        let Some(node) = self.node.upgrade().filter(|_| self.member.number == 0) else {
            return Ok(());
        };

        let reports = lock(&self.member.server.reports.0);
        let mut joined = node.joined_members().into_iter();
        joined.try_for_each(|number| match reports.get(&number).map(|it| &it.readiness) {
            _ if self.member.server_config().node.members <= number => {
                Err(format!("member {number} is being drained"))
            }
            Some(Ok(())) => Ok(()),
            Some(Err(reason)) => Err(format!("member {number}: {reason}")),
            None => Err(format!("member {number} is starting")),
        })
    }

    fn collect_metrics(&self) -> LocalBoxFuture<'_, Vec<(u8, String)>> {
        let ask = |(number, report): (&u8, &Report)| {
            let number = *number;
            let (sender, text) = oneshot::channel();
            report.scrapes.try_send(sender).ok()?;
            Some(async move { Some((number, timeout(METRICS_TIMEOUT, text).await.ok()?.ok()?)) })
        };
        let answers = join_all(lock(&self.member.server.reports.0).iter().filter_map(ask));
        answers.map(|answers| answers.into_iter().flatten().collect()).boxed_local()
    }
}
