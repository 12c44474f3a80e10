//! The page of `sihai demo`: controls that kill nodes and cut links, and guided scenes.
//!
//! `faults` applies faults through the [`Supervisor`]. `player` runs one of the `scenes` at a time. A scene
//! acts on a `stage`, which sends its commands and records them in the `transcript`. `view` renders the page,
//! and `actions` handles its buttons. All browsers share one transcript, as they share the cluster.

#[macro_use]
mod text;

mod actions;
mod client;
mod faults;
mod player;
mod scenes;
mod stage;
mod supervisor;
mod transcript;
mod view;

pub use supervisor::{Action, DemoNode, Process, Supervisor};

use crate::language::Language;
use crate::routes::Console;
use crate::viewer::Viewer;
use axum::Router;
use faults::Faults;
use maud::{Markup, html};
use player::Player;
use std::sync::Arc;

/// The names of nodes 1 to 4, in English and in Chinese. The demo's story calls its nodes brothers.
pub const BROTHERS: [(&str, &str); 4] =
    [("Zhang San", "张三"), ("Li Si", "李四"), ("Wang Wu", "王五"), ("Zhao Liu", "赵六")];
/// The name of the fifth node, which joins for one scene. That node gets a new id each time.
pub const GUEST: (&str, &str) = ("Sun Qi", "孙七");

/// The round-trip time that is added to a node which is moved far away.
pub const FAR_ROUND_TRIP: std::time::Duration = std::time::Duration::from_millis(150);

const ZHANG: u32 = 1;
const LI: u32 = 2;
const WANG: u32 = 3;
const ZHAO: u32 = 4;
const NODES: [u32; 4] = [ZHANG, LI, WANG, ZHAO];
/// All links, each with the lower id first.
const LINKS: [(u32, u32); 6] =
    [(ZHANG, LI), (ZHANG, WANG), (ZHANG, ZHAO), (LI, WANG), (LI, ZHAO), (WANG, ZHAO)];

/// The demo's state.
pub(crate) struct Demo {
    pub(crate) supervisor: Arc<dyn Supervisor>,
    faults: Faults,
    player: Player,
}

impl Demo {
    pub(crate) fn new(supervisor: Arc<dyn Supervisor>) -> Self {
        Self { faults: Faults::new(supervisor.clone()), player: Player::default(), supervisor }
    }

    fn of(viewer: &Viewer) -> &Self {
        viewer.console.demo.as_ref().expect("only a demo has these routes")
    }

    /// The ids of the nodes that run.
    pub(crate) fn running(&self) -> Vec<u32> {
        let nodes = self.supervisor.nodes();
        nodes.iter().filter(|node| node.process == Process::Running).map(|node| node.id).collect()
    }

    /// The node that a user talks to: the chosen node if it runs, or else the first running node.
    pub(crate) fn gateway(&self, chosen: Option<u32>) -> u32 {
        let running = self.running();
        chosen.filter(|node| running.contains(node)).or(running.first().copied()).unwrap_or(1)
    }
}

pub(crate) fn routes() -> Router<Console> {
    view::routes().merge(actions::routes())
}

/// The name of one of the demo's nodes.
pub(crate) fn brother(node: u32, language: Language) -> Option<&'static str> {
    let (english, chinese) = BROTHERS.get(usize::try_from(node).ok()?.checked_sub(1)?).unwrap_or(&GUEST);
    Some(language.pick(english, chinese))
}

/// The menu for choosing the node to talk to. It is empty outside the demo.
pub(crate) fn gateway_picker(viewer: &Viewer) -> Markup {
    html! {
        @if let Some(demo) = &viewer.console.demo {
            label.inline {
                (viewer.language.pick("Talk to", "连接到"))
                select data-cookie="sihai_node" {
                    @for node in demo.running() {
                        option value=(node) selected[viewer.node == Some(node)] { (viewer.node_name(node)) }
                    }
                }
            }
        }
    }
}
