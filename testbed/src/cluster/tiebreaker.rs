//! Gives a pair a tie-breaker with the real command line, and looks at it.

use super::Cluster;
use crate::lab::appliance::BUCKET;
use crate::lab::{APPLIANCE, Tiebreaker};
use crate::wait;
use anyhow::ensure;
use serde_json::Value;
use std::time::Duration;

/// Both servers can take over again within this time after a fault has ended.
const READY_DEADLINE: Duration = Duration::from_secs(60);

impl Cluster {
    /// The tie-breaker that was set last.
    pub fn tiebreaker(&self) -> Option<Tiebreaker> {
        self.tiebreaker
    }

    /// The machine beside the two servers that decides between them.
    pub fn third(&self) -> &'static str {
        self.tiebreaker.map_or("w", |_| APPLIANCE)
    }

    /// Starts what a tie-breaker needs in the lab, and returns the command that sets it.
    ///
    /// # Errors
    /// It does not start.
    pub fn prepare_tiebreaker(&mut self, kind: Tiebreaker) -> anyhow::Result<String> {
        if let Some(why) = kind.missing() {
            anyhow::bail!(why);
        }
        let words = match kind {
            Tiebreaker::Share => self.lab.share()?.display().to_string(),
            Tiebreaker::Bucket => {
                let bucket = self.lab.bucket()?;
                let (endpoint, secret) = (&bucket.endpoint, bucket.secret_file.display());
                format!("s3://{BUCKET}/lab --endpoint {endpoint} --secret-file {secret}")
            }
            Tiebreaker::Router => format!("--router {} --accept-split-brain", self.lab.router()?),
            Tiebreaker::Switch => {
                let options = &self.lab.switches()?.options;
                format!("--switch fence_ipmilan --options {options}")
            }
        };
        Ok(format!("cluster tiebreaker set {words}"))
    }

    /// Sets a tie-breaker and waits until it is ready, or with `None` unsets it.
    ///
    /// # Errors
    /// The command fails, or the tie-breaker does not get ready.
    pub fn set_tiebreaker(&mut self, kind: Option<Tiebreaker>) -> anyhow::Result<()> {
        let command = match kind {
            Some(kind) => self.prepare_tiebreaker(kind)?,
            None => "cluster tiebreaker unset".to_owned(),
        };
        let words: Vec<&str> = command.split(' ').collect();
        self.skcli(&self.server_names()[0])?.json(&words)?;
        self.tiebreaker = kind;
        self.wait_tiebreaker()
    }

    /// Notes that a third member has ended the tie-breaker.
    pub fn forget_tiebreaker(&mut self) {
        self.tiebreaker = None;
    }

    /// The answer of `skcli cluster tiebreaker state --json` on a server, whatever its exit status.
    ///
    /// # Errors
    /// There is none.
    pub fn tiebreaker_state(&self, server: &str) -> anyhow::Result<Value> {
        let command = ["cluster", "tiebreaker", "state", "--json"];
        let said = self.skcli(server)?.try_run(&command)?;
        serde_json::from_str(&said.stdout).map_err(|_| anyhow::anyhow!("{}", said.summary()))
    }

    /// Waits until nobody holds the third vote and each server could take it. Does nothing without a tie-breaker.
    ///
    /// # Errors
    /// Not in time.
    pub fn wait_tiebreaker(&self) -> anyhow::Result<()> {
        if self.tiebreaker.is_none() {
            return Ok(());
        }
        let is_ready = |server: &String| {
            let state = self.tiebreaker_state(server)?;
            let is_ready = state["is_ready"] == true && state["holder"].is_null();
            ensure!(is_ready, "{server} says {state}");
            Ok(())
        };
        let servers = self.server_names();
        Ok(wait::until("a ready tie-breaker", READY_DEADLINE, || {
            let all = servers.iter().try_for_each(is_ready);
            all.map_err(|error| format!("{error:#}"))
        })?)
    }
}
