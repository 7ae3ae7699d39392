//! Keeps the certificate of the consoles good for all names and addresses of the cluster.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::console::v1::{CertificateReply, CertificateRequest, KeptCertificate};
use api::plan::{Line, Plan};
use consensus::state::{ClusterState, MemberKind, Note};

use super::Console;
use super::documents::Writing;
use crate::member::unix_ms;
use crate::security::console_certificate::{self, fingerprint, is_due};
use crate::services::rpc::refusal::{Refusal, chain};

const LOOK_EVERY: Duration = Duration::from_secs(3600);
/// The least time between two attempts, so that servers whose clocks disagree do not fill the log.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);
const NOT_REPLACED: &str = "the certificate of the consoles was not replaced";
/// With a certificate of one's own the consoles send HSTS.
const HTTPS_ONLY: &str = "a browser that has opened the console refuses plain HTTP on every port of that host name for a week";
const NO_EXCEPTION: &str = "browsers refuse the cluster's certificate for up to a week: open the console by its address until then";

impl Console {
    /// The certificate of the cluster, or until there is one, that of this daemon.
    pub(super) fn certificate(&self) -> Result<KeptCertificate, Refusal> {
        let kept: KeptCertificate = self.read()?;
        if !kept.certificate_pem.is_empty() {
            return Ok(kept);
        }
        let mut first = self.first_certificate.lock();
        if is_due(&first, &BTreeSet::new(), unix_ms()) {
            let mut names = self
                .daemon
                .member()
                .map(|member| names_of(&member.state()))
                .unwrap_or_default();
            names.extend(own_addresses().iter().map(IpAddr::to_string));
            issue(&mut first, &names)?;
        }
        Ok(first.clone())
    }

    /// Where a browser finds this server.
    pub(super) fn hosts(&self) -> Vec<String> {
        let addresses = self.daemon.member().map_or_else(own_addresses, |member| {
            let state = member.state();
            let known = state
                .members
                .get(&member.id())
                .map_or(&member.identity.addresses, |own| &own.addresses);
            known.iter().map(|address| address.ip()).collect()
        });
        addresses.iter().map(IpAddr::to_string).collect()
    }

    /// Commits a certificate when the cluster has none, or its own is due.
    pub(super) async fn renew_certificate(&self, writing: &Writing<'_>) -> Result<(), Refusal> {
        let (mut kept, names) = (self.certificate()?, names_of(&writing.state));
        if is_due(&kept, &names, unix_ms()) {
            issue(&mut kept, &names)?;
        }
        if kept != writing.read()? {
            writing.write(&kept, None).await?;
        }
        Ok(())
    }

    /// Every server tries; the cluster takes the first.
    pub(super) async fn keep_certificate(self: Arc<Self>) {
        let member = self.daemon.until_member().await;
        let mut applied = member.consensus.watch();
        while !matches!(
            tokio::time::timeout(LOOK_EVERY, applied.changed()).await,
            Ok(Err(_))
        ) {
            let kept = self.read::<KeptCertificate>().unwrap_or_default();
            if kept.certificate_pem.is_empty()
                || !is_due(&kept, &names_of(&member.state()), unix_ms())
            {
                continue;
            }
            let renewed = async {
                self.renew_certificate(&self.writing(NOT_REPLACED, "console", false).await?)
                    .await
            };
            if let Err(refusal) = renewed.await {
                tracing::debug!(?refusal, "{NOT_REPLACED}");
                applied.mark_changed();
            }
            tokio::time::sleep(ATTEMPT_PAUSE).await;
        }
    }

    pub(super) async fn show_or_replace_certificate(
        &self,
        asked: &CertificateRequest,
    ) -> Result<CertificateReply, Refusal> {
        self.refuse_witness("there is no certificate")?;
        let reply = |kept: KeptCertificate, lines| CertificateReply {
            fingerprint: fingerprint(&kept),
            certificate_pem: kept.certificate_pem,
            lines,
            sets_names: Some(asked.sets_names),
        };
        let is_issued = asked.reset || asked.sets_names;
        if !is_issued && asked.certificate_pem.is_empty() {
            return Ok(reply(self.certificate()?, Vec::new()));
        }
        let further_names = console_certificate::further_names(&asked.names).map_err(|why| {
            Refusal::invalid(NOT_REPLACED, why.to_string())
                .next("skcli console certificate --names ha.example.com,192.0.2.7")
        })?;
        let writing = self
            .writing(NOT_REPLACED, &asked.author, asked.dry_run)
            .await?;
        let mut kept = self.certificate()?;
        if asked.sets_names {
            if kept.is_own && !asked.reset {
                let why =
                    "the consoles use your own certificate, to which the cluster cannot add names";
                return Err(Refusal::not_now(NOT_REPLACED, why)
                    .next("skcli console certificate --reset --names NAMES"));
            }
            kept.further_names = further_names;
        }
        let risk = match (is_issued, kept.is_own) {
            (false, false) => Some(HTTPS_ONLY),
            (true, true) => Some(NO_EXCEPTION),
            (false, true) | (true, false) => None,
        };
        if is_issued {
            issue(&mut kept, &names_of(&writing.state))?;
        } else {
            console_certificate::install(
                &mut kept,
                &asked.certificate_pem,
                &asked.key_pem,
                unix_ms(),
            )
            .map_err(|why| {
                Refusal::invalid(NOT_REPLACED, why.to_string())
                    .next("skcli console certificate CHAIN.pem KEY.pem")
            })?;
        }
        let note = Note::new(
            "console_certificate_changed",
            &[],
            "the consoles have a new certificate".to_owned(),
        );
        let written = writing.write(&kept, Some(note)).await?;
        let names = format!("names: {}", kept.names.join(", "));
        let mut plan = Plan::from_iter(asked.sets_names.then_some(names));
        plan.extend(written.into_plan());
        plan.extend(risk.map(Line::risk));
        Ok(reply(kept, plan.printed()))
    }
}

fn issue(kept: &mut KeptCertificate, names: &BTreeSet<String>) -> Result<(), Refusal> {
    console_certificate::issue(kept, names, unix_ms())
        .map_err(|error| Refusal::failed("the consoles have no new certificate", chain(error)))
}

/// The names and addresses of the servers, and the virtual addresses.
fn names_of(state: &ClusterState) -> BTreeSet<String> {
    let mut names: BTreeSet<String> = state
        .outlines()
        .flat_map(|module| module.addresses)
        .map(|address| address.to_string())
        .collect();
    for server in state
        .members
        .values()
        .filter(|each| each.kind == MemberKind::Server)
    {
        names.insert(server.name.to_string());
        names.extend(
            server
                .addresses
                .iter()
                .map(|address| address.ip().to_string()),
        );
    }
    names
}

/// The addresses of this machine that can stand in a URL: IPv4 first, loopback last.
fn own_addresses() -> Vec<IpAddr> {
    let mut addresses = host_net::own_addresses().unwrap_or_default();
    addresses.retain(|ip| !matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local()));
    addresses.sort_by_key(|address| (address.is_loopback(), address.is_ipv6()));
    addresses
}
