//! Predicts what each server would carry after the loss of another one, and whether it has the means (`skcli cluster plan`).

mod needs;

use std::collections::BTreeMap;

use api::peer::v1::{ModuleUsage, UsageReply};
use api::v1::{ClusterPlanReply, Forecast, Outage, PlacedModule, ServerForecast};

use needs::Arrival;

/// A member, as the planner sees it.
#[derive(Clone, Debug, Default)]
pub struct PlanMember {
    /// It hosts no modules.
    pub is_witness: bool,
    /// It votes.
    pub is_voter: bool,
    /// It counts as down.
    pub is_down: bool,
    /// `None`: it does not answer.
    pub usage: Option<UsageReply>,
}

/// A module, as the record has it.
#[derive(Clone, Debug, Default)]
pub struct PlanModule {
    /// Its name.
    pub name: String,
    /// "mirror", "farm" or "light".
    pub mode: &'static str,
    /// The servers on which it is installed.
    pub servers: Vec<String>,
    /// Those on which operators want it.
    pub started: Vec<String>,
    /// The primary, or the servers that serve a farm.
    pub active: Vec<String>,
    /// The whole copies of a mirror.
    pub in_sync: Vec<String>,
    /// It serves only with a lease.
    pub needs_majority: bool,
}

/// The third vote of a pair.
#[derive(Clone, Debug, Default)]
pub enum ThirdVote {
    /// There is no tie-breaker.
    #[default]
    Missing,
    /// The server that is left takes it.
    Free,
    /// It is lost with this server.
    HeldBy(String),
}

/// The cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    /// By name.
    pub members: BTreeMap<String, PlanMember>,
    /// All modules.
    pub modules: Vec<PlanModule>,
    /// It makes a majority with one server.
    pub third_vote: ThirdVote,
}

impl Placement {
    /// The present, and the loss of each member that is up. That of a witness is left out unless it stops a module.
    pub fn plan(&self) -> ClusterPlanReply {
        let now = self.forecast(None);
        let losses = self.living(None).filter_map(|(name, member)| {
            let forecast = self.forecast(Some(name));
            (!member.is_witness || forecast.outages != now.outages).then_some(forecast)
        });
        ClusterPlanReply {
            modules: self
                .modules
                .iter()
                .map(|module| self.placed(module))
                .collect(),
            losses: losses.collect(),
            now: Some(now),
            ..ClusterPlanReply::default()
        }
    }

    fn placed(&self, module: &PlanModule) -> PlacedModule {
        let said = module
            .servers
            .iter()
            .find_map(|server| self.usage_of(server, module));
        PlacedModule {
            module: module.name.clone(),
            mode: module.mode.to_owned(),
            servers: module.servers.clone(),
            runs_on: self
                .runs_on(module)
                .into_iter()
                .map(str::to_owned)
                .collect(),
            home: said.and_then(|said| said.home.clone()),
            exclusive: said.and_then(|said| said.exclusive.clone()),
        }
    }

    fn living(&self, lost: Option<&str>) -> impl Iterator<Item = (&str, &PlanMember)> {
        let members = self
            .members
            .iter()
            .map(|(name, member)| (name.as_str(), member));
        members.filter(move |(name, member)| !member.is_down && Some(*name) != lost)
    }

    fn is_up(&self, server: &str) -> bool {
        self.members
            .get(server)
            .is_some_and(|member| !member.is_down)
    }

    fn has_majority(&self, lost: Option<&str>) -> bool {
        match &self.third_vote {
            ThirdVote::Missing => {}
            ThirdVote::Free => return self.living(lost).next().is_some(),
            ThirdVote::HeldBy(holder) => return self.living(lost).any(|(name, _)| name == holder),
        }
        let voters = self
            .members
            .values()
            .filter(|member| member.is_voter)
            .count();
        2 * self
            .living(lost)
            .filter(|(_, member)| member.is_voter)
            .count()
            > voters
    }

    fn usage_of(&self, server: &str, module: &PlanModule) -> Option<&ModuleUsage> {
        self.members
            .get(server)?
            .usage
            .as_ref()?
            .modules
            .get(&module.name)
    }

    fn refusal(&self, server: &str, module: &PlanModule) -> Option<String> {
        let other = self.usage_of(server, module)?.excluded_by.as_ref()?;
        Some(format!(
            "{server} refuses it while it runs {other} (exclusive)"
        ))
    }

    fn runs_on<'a>(&self, module: &'a PlanModule) -> Vec<&'a str> {
        let active = module.active.iter().map(String::as_str);
        active
            .filter(|server| self.is_up(server) && self.refusal(server, module).is_none())
            .collect()
    }

    /// The servers that would run a module, or why none would.
    fn fate<'a>(&self, module: &'a PlanModule, lost: Option<&str>) -> Result<Vec<&'a str>, String> {
        let mut servers = self.runs_on(module);
        if servers.is_empty() {
            let refusal = module
                .active
                .iter()
                .find_map(|server| self.refusal(server, module));
            return Err(refusal.unwrap_or_else(|| "it runs nowhere now".to_owned()));
        }
        if module.needs_majority && !self.has_majority(lost) {
            return Err("no quorum is left".to_owned());
        }
        servers.retain(|server| Some(*server) != lost);
        if servers.is_empty() {
            servers.push(self.successor(module, lost)?);
        }
        Ok(servers)
    }

    fn successor<'a>(&self, module: &'a PlanModule, lost: Option<&str>) -> Result<&'a str, String> {
        let other = module
            .servers
            .iter()
            .find(|server| Some(server.as_str()) != lost);
        let Some(other) = other.filter(|_| module.mode == "mirror") else {
            return Err("no other server runs it".to_owned());
        };
        let mut said = module
            .servers
            .iter()
            .filter_map(|server| self.usage_of(server, module));
        if !self.is_up(other) {
            Err(format!("{other} is down"))
        } else if !module.started.contains(other) {
            Err(format!("it is stopped on {other}"))
        } else if !module.in_sync.contains(other) {
            Err(format!("the copy on {other} is not in sync"))
        } else if said.any(|said| said.failover_off) {
            Err("its failover is off".to_owned())
        } else {
            self.refusal(other, module).map_or(Ok(other.as_str()), Err)
        }
    }

    /// Why `module` may not start on `servers`: another one of its group arrives there at the same time.
    fn rivalry(
        &self,
        module: &PlanModule,
        servers: &[&str],
        served: &[(&PlanModule, Vec<&str>)],
    ) -> Option<String> {
        let arrives_in_group = |module: &PlanModule, server: &str| {
            let group = self.usage_of(server, module)?.exclusive.as_ref();
            group.filter(|_| !self.runs_on(module).contains(&server))
        };
        servers.iter().find_map(|server| {
            let group = arrives_in_group(module, server)?;
            let (rival, _) = served.iter().find(|(other, its_servers)| {
                its_servers.contains(server) && arrives_in_group(other, server) == Some(group)
            })?;
            Some(format!(
                "{server} takes either it or {} (exclusive)",
                rival.name
            ))
        })
    }

    fn forecast(&self, lost: Option<&str>) -> Forecast {
        let (mut served, mut outages) = (Vec::new(), Vec::new());
        for module in self
            .modules
            .iter()
            .filter(|module| !module.started.is_empty())
        {
            let fate = self.fate(module, lost).and_then(|servers| {
                let rivalry = self.rivalry(module, &servers, &served);
                rivalry.map_or(Ok(servers), Err)
            });
            match fate {
                Ok(servers) => served.push((module, servers)),
                Err(why) => outages.push(Outage {
                    module: module.name.clone(),
                    why,
                }),
            }
        }
        let servers = self.living(lost).filter(|(_, member)| !member.is_witness);
        let servers = servers.map(|(name, member)| {
            let carried = served.iter().filter(|(_, servers)| servers.contains(&name));
            let arrivals: Vec<_> = carried
                .clone()
                .filter_map(|(module, servers)| self.arrival(module, lost?, servers.len()))
                .collect();
            ServerForecast {
                server: name.to_owned(),
                carries: carried.map(|(module, _)| module.name.clone()).collect(),
                memory: Some(needs::memory(member.usage.as_ref(), &arrivals)),
                processor: Some(needs::processor(member.usage.as_ref(), &arrivals)),
                disks: needs::disks(self, name),
            }
        });
        Forecast {
            lost: lost.map(str::to_owned),
            servers: servers.collect(),
            outages,
        }
    }

    /// The work that `lost` leaves to each of `heirs` servers. A light module has no clients that could move.
    fn arrival(&self, module: &PlanModule, lost: &str, heirs: usize) -> Option<Arrival> {
        let moves = module.mode != "light" && self.runs_on(module).contains(&lost);
        let usage = self.usage_of(lost, module);
        let share = |amount: u64| amount.div_ceil(heirs as u64);
        moves.then(|| Arrival {
            memory_bytes: usage.and_then(|usage| usage.memory_bytes).map(share),
            millicores: usage.and_then(|usage| usage.millicores).map(share),
        })
    }
}

#[cfg(test)]
mod tests;
