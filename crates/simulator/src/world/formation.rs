//! Drives the formation protocol on empty hosts, as the server does for `--initial-members`. The list holds
//! names, which follow a host to a new address.

use super::{Event, MILLI, Program, World};
use crate::checkers::Violation;
use base::NodeId;
use node::api::{Input, PeerAddress};
use node::formation::{Answer, Decision, Formation, Query};

/// The state of an empty host that asks the initial members whether to create a cluster or to join one.
pub(super) struct Survey {
    pub formation: Formation,
    answers: Vec<Option<Answer>>,
}

/// A step of a host's survey.
#[derive(Debug)]
pub(super) enum SurveyStep {
    Begin,
    Query { to: usize, query: Query },
    Decide,
}

impl<P: Program> World<P> {
    /// The hosts that have exited because they can neither create nor join a cluster, with their messages.
    pub fn refusals(&self) -> &[(usize, String)] {
        &self.refusals
    }

    pub(super) fn begin_formation(&mut self, host: usize, nonce: u128) {
        let this = &mut self.hosts[host];
        this.survey = Some(Survey {
            formation: Formation::new(&self.settings.config, nonce, this.promise),
            answers: Vec::new(),
        });
        self.schedule_survey(host, 0, SurveyStep::Begin);
    }

    pub(super) fn handle_survey(&mut self, host: usize, token: u64, step: SurveyStep) {
        // A query arrives even if its sender has died.
        let answer =
            if let SurveyStep::Query { to, query } = &step { self.answer(host, *to, query) } else { None };
        let (count, this) = (self.hosts.len(), &mut self.hosts[host]);
        let Some(survey) = this.survey.as_mut().filter(|_| this.token == token) else { return };
        match step {
            SurveyStep::Begin => {
                survey.answers = vec![None; count];
                let query = survey.formation.query();
                let mut longest = 0;
                for to in 0..count {
                    let delay = self.latency(host, to);
                    longest = longest.max(delay);
                    self.schedule_survey(host, delay, SurveyStep::Query { to, query: query.clone() });
                }
                self.schedule_survey(host, 2 * longest, SurveyStep::Decide);
            }
            SurveyStep::Query { to, .. } => survey.answers[to] = answer,
            SurveyStep::Decide => {
                match survey.formation.decide(this.clock.monotonic(self.now), &survey.answers) {
                    Decision::Wait(_) => self.schedule_survey(host, 20 * MILLI, SurveyStep::Begin),
                    Decision::Create(cluster) => self.create_cluster(host, cluster),
                    Decision::Join(targets) => {
                        let target = targets[self.rngs.driver.below(targets.len() as u64) as usize];
                        self.request_admission(host, target);
                        self.schedule_survey(host, 300 * MILLI, SurveyStep::Begin);
                    }
                    Decision::Refuse(why) => {
                        self.log(|| format!("host {host} refuses to start: {why}"));
                        self.refusals.push((host, why));
                        // The host goes on answering queries, as under a supervisor that restarts it.
                        self.schedule_survey(host, 1_000 * MILLI, SurveyStep::Begin);
                    }
                }
            }
        }
    }

    /// Checks that the disks of all other hosts belong to the same cluster as the node that is starting.
    pub(super) fn check_one_cluster(&mut self, host: usize, cluster: u128) {
        if let Some(other) =
            self.hosts.iter().position(|other| other.node != NodeId::NONE && other.cluster != cluster)
        {
            self.report(Violation::new(
                "formation",
                format!("hosts {host} and {other} belong to different clusters"),
            ));
        }
    }

    /// Tells a node the current addresses of the names in its list of initial members.
    pub(super) fn locate_members(&mut self, host: usize) {
        for other in 0..self.settings.config.initial_members.len() {
            let there = &self.hosts[other];
            if other != host && there.process.is_some() && self.is_open(host, other) {
                self.inject(
                    host,
                    Input::Located(PeerAddress { node: there.node, address: there.addresses.peer.clone() }),
                );
            }
        }
    }

    fn answer(&mut self, from: usize, to: usize, query: &Query) -> Option<Answer> {
        let is_open = self.is_open(from, to);
        let there = Some(&mut self.hosts[to]).filter(|there| is_open && !there.is_paused())?;
        if let Some(process) = &there.process {
            return Some(process.program.formation_answer(there.cluster, there.clock.monotonic(self.now)));
        }
        let store = |cluster| {
            there.promise = Some(cluster);
            Ok::<_, !>(())
        };
        there.survey.as_mut()?.formation.handle_query(query, store).ok()
    }

    fn schedule_survey(&mut self, host: usize, delay: u64, step: SurveyStep) {
        self.queue.schedule(self.now + delay, Event::Survey { host, token: self.hosts[host].token, step });
    }
}
