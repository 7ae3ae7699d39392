//! The `Access` service: users, channels and the certificate of the console, and the gate through which its calls come.

mod certificate;
mod documents;
pub(super) mod gate;
mod logins;
mod setup;

use std::pin::Pin;
use std::sync::Arc;

use api::console::v1::access_server::{Access, AccessServer};
use api::console::v1::caller::Who;
use api::console::v1::edit_request::Edit;
use api::console::v1::{
    CertificateReply, CertificateRequest, ChangesRequest, EditRequest, FactorRequest,
    KeptCertificate, LinkReply, LinkRequest, Outbox, PasswordRequest, QuietRequest, QuietTime,
    Setup, SetupRequest,
};
use api::plan;
use api::v1::ChangeReply;
use consensus::state::Documents;
use futures_util::Stream;
use parking_lot::Mutex;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use self::documents::Writing;
pub(super) use self::documents::{console_certificate_until, failing_channels, note_on_module};
use super::rpc::refusal::Refusal;
use crate::core::access::links::Links;
use crate::core::access::{notifications, people, second_factor};
use crate::daemon::{Daemon, LocalRoutes};
use crate::security::{console_certificate, sha256};

/// What this server knows of the console besides the cluster state.
struct Console {
    daemon: Arc<Daemon>,
    links: Mutex<Links>,
    /// Serves until the cluster has a certificate.
    first_certificate: Mutex<KeptCertificate>,
    /// The documents as an earlier daemon last saw them.
    remembered: Documents,
    /// This daemon began by giving up its log.
    has_given_up_log: bool,
    /// Changes on one server take turns, so that they do not refuse each other.
    turn: tokio::sync::Mutex<()>,
}

struct AccessService(Arc<Console>);

/// Adds this service to the routes for operators, and makes those for the console from them.
pub(super) fn with_console(daemon: &Arc<Daemon>, routes: Routes) -> LocalRoutes {
    let console = Arc::new(Console {
        daemon: Arc::clone(daemon),
        links: Mutex::default(),
        first_certificate: Mutex::default(),
        remembered: setup::remembered(&daemon.paths),
        has_given_up_log: daemon
            .member()
            .is_some_and(|member| member.consensus.is_rejoining()),
        turn: tokio::sync::Mutex::default(),
    });
    daemon.spawn_for_server(Arc::clone(&console).keep_remembered());
    daemon.spawn_for_server(Arc::clone(&console).keep_certificate());
    let control = routes.add_service(AccessServer::new(AccessService(Arc::clone(&console))));
    let control = super::restriction::before(control, Arc::clone(daemon));
    LocalRoutes {
        console: gate::before(control.clone(), console),
        control,
    }
}

impl Console {
    fn refuse_witness(&self, what: &str) -> Result<(), Refusal> {
        if self.daemon.is_witness() {
            return Err(Refusal::not_now(what, "a witness has no console")
                .kind(api::KIND_WITNESS)
                .next("skcli console open    # on a server"));
        }
        Ok(())
    }

    async fn enter(&self, asked: &PasswordRequest) -> Result<ChangeReply, Refusal> {
        let writing = self
            .writing("no password was set", &asked.author, false)
            .await?;

        let (people, note) = writing
            .tried(|all, context| people::enter(all, &asked.name, &asked.password_hash, context))?;
        // The browser has accepted the certificate of this server, so that one becomes the cluster's.
        self.renew_certificate(&writing).await?;
        writing.write(&people, Some(note)).await
    }
}

async fn edit(writing: &Writing<'_>, edit: Edit) -> Result<ChangeReply, Refusal> {
    let people = match edit {
        Edit::PutUser(user) => writing.tried(|all, context| people::put_user(all, user, context)),
        Edit::RemoveUser(name) => writing.tried(|all, _| people::remove_user(all, &name)),
        Edit::RemoveFactor(name) => {
            writing.tried(|all, context| second_factor::remove(all, &name, context))
        }
        Edit::PutToken(token) => {
            writing.tried(|all, context| people::put_token(all, token, context))
        }
        Edit::RemoveToken(name) => writing.tried(|all, _| people::remove_token(all, &name)),
        Edit::PutLdap(ldap) => writing.tried(|all, context| people::put_ldap(all, ldap, context)),
        Edit::PutOpenid(openid) => {
            writing.tried(|all, context| people::put_openid(all, openid, context))
        }
        Edit::RemoveDirectory(name) => writing.tried(|all, _| people::remove_directory(all, &name)),
        Edit::PutChannel(channel) => {
            return writing
                .change(|all, context| notifications::put_channel(all, channel, context))
                .await;
        }
        Edit::RemoveChannel(name) => {
            return writing
                .change(|all, _| notifications::remove_channel(all, &name))
                .await;
        }
    };
    let (people, note) = people?;
    writing.write(&people, Some(note)).await
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Access for AccessService {
    type WatchSetupStream = Pin<Box<dyn Stream<Item = Result<Setup, Status>> + Send>>;

    async fn watch_setup(&self, _: Request<SetupRequest>) -> Answer<Self::WatchSetupStream> {
        self.0.refuse_witness("the console does not start")?;
        Ok(Response::new(Box::pin(Arc::clone(&self.0).setups())))
    }

    async fn open_link(&self, request: Request<LinkRequest>) -> Answer<LinkReply> {
        self.0.refuse_witness("no link was created")?;
        let asked = request.into_inner();
        let fingerprint = console_certificate::fingerprint(&self.0.certificate()?);
        let mut reply = LinkReply {
            hosts: self.0.hosts(),
            fingerprint,
            ..LinkReply::default()
        };
        if asked.dry_run {
            let risk = "anyone who obtains it within 15 minutes can use it once to become an administrator";
            reply.plan = plan::simple("a link to the console of this server", risk).printed();
        } else {
            reply.secret = hex::encode(rand::random::<[u8; 24]>());
            self.0
                .links
                .lock()
                .add(sha256(reply.secret.as_bytes()), consensus::boot_time());
            tracing::info!(author = asked.author, "created a link to the console");
        }
        Ok(Response::new(reply))
    }

    async fn enter(&self, request: Request<PasswordRequest>) -> Answer<ChangeReply> {
        let Some(Who::Link(secret)) = request.extensions().get::<Who>() else {
            return Err(gate::no_link().into());
        };
        let (link, asked) = (sha256(secret.as_bytes()), request.get_ref());
        if asked.dry_run {
            return Ok(Response::new(ChangeReply::default()));
        }
        let made = self.0.links.lock().take(link).ok_or_else(gate::no_link)?;
        // A typing error does not use the link up.
        let reply = self
            .0
            .enter(asked)
            .await
            .inspect_err(|_| self.0.links.lock().add(link, made))?;
        Ok(Response::new(reply))
    }

    async fn renew(&self, request: Request<PasswordRequest>) -> Answer<ChangeReply> {
        let (who, asked) = (
            request
                .extensions()
                .get::<Who>()
                .ok_or_else(gate::stranger)?,
            request.get_ref(),
        );
        let writing = self
            .0
            .writing("the tickets were not revoked", &asked.author, asked.dry_run)
            .await?;
        let (people, note) =
            writing.tried(|all, context| people::renew(all, who, &asked.password_hash, context))?;
        let is_new_password = !asked.password_hash.is_empty();
        if is_new_password && people.changes_off {
            return Err(gate::read_only().into());
        }
        // A log-out is no event, because many of them would push the changes of roles out of the state.
        let lines = vec![note.text.clone()];
        writing
            .write(&people, is_new_password.then_some(note))
            .await?;
        Ok(Response::new(ChangeReply::new(lines, 0)))
    }

    async fn set_factor(&self, request: Request<FactorRequest>) -> Answer<ChangeReply> {
        let Some(Who::User(name)) = request.extensions().get::<Who>() else {
            return Err(gate::stranger().into());
        };
        let reply = self.0.set_factor(name, request.get_ref()).await?;
        Ok(Response::new(reply))
    }

    async fn spend_code(&self, request: Request<FactorRequest>) -> Answer<ChangeReply> {
        Ok(Response::new(self.0.spend_code(request.get_ref()).await?))
    }

    async fn edit(&self, request: Request<EditRequest>) -> Answer<ChangeReply> {
        const WHAT: &str = "nothing was changed";
        let asked = request.into_inner();
        let change = asked
            .edit
            .ok_or_else(|| Refusal::invalid(WHAT, "this version does not support the change"))?;
        let writing = self.0.writing(WHAT, &asked.author, asked.dry_run).await?;
        Ok(Response::new(edit(&writing, change).await?))
    }

    async fn quiet(&self, request: Request<QuietRequest>) -> Answer<ChangeReply> {
        let QuietRequest {
            modules,
            until_unix_ms,
            dry_run,
            author,
        } = request.into_inner();
        let writing = self
            .0
            .writing("the quiet times were not changed", &author, dry_run)
            .await?;
        let quiet = QuietTime {
            modules,
            until_unix_ms,
            author: author.clone(),
        };
        Ok(Response::new(
            writing
                .change(|all, context| notifications::set_quiet(all, quiet, context))
                .await?,
        ))
    }

    async fn save_outbox(&self, request: Request<Outbox>) -> Answer<Outbox> {
        const WHAT: &str = "the outbox was not saved";
        let mut outbox = request.into_inner();
        let writing = self.0.writing(WHAT, "console", false).await?;
        if writing.read::<Outbox>()?.version != outbox.version {
            return Err(
                Refusal::not_now(WHAT, "another server has saved it in the meantime").into(),
            );
        }
        outbox.version += 1;
        writing.write(&outbox, None).await?;
        Ok(Response::new(outbox))
    }

    async fn set_changes(&self, request: Request<ChangesRequest>) -> Answer<ChangeReply> {
        let asked = request.into_inner();
        let writing = self
            .0
            .writing(
                "the console settings were not changed",
                &asked.author,
                asked.dry_run,
            )
            .await?;
        Ok(Response::new(
            writing
                .change(|all, _| Ok(people::set_changes(all, asked.off)))
                .await?,
        ))
    }

    async fn certificate(&self, request: Request<CertificateRequest>) -> Answer<CertificateReply> {
        Ok(Response::new(
            self.0
                .show_or_replace_certificate(request.get_ref())
                .await?,
        ))
    }
}
