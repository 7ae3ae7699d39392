//! Answers to the calls about modules.

use super::{Stream, said, stream};
use api::v1::module_server::Module;
use api::v1::{
    AskReply, AskRequest, ChangeReply, ConfigurationReply, ConfigurationRequest,
    ConfigurationVersion, ConfigureRequest, DiscardDivergedRequest, DivergedFile, DivergedReply,
    DivergedRequest, DivergedServer, DivergedSet, ExplainReply, Explained, ForceRequest,
    InstallReply, InstallRequest, LogLine, LogRequest, ModuleListReply, ModuleListRequest,
    ModuleRequest, ModuleState, ModuleStateReply, ModuleStateRequest, NoteRequest, ResourceReply,
    RuleReply, ServerModuleReply, SetResourceRequest, SwitchCheckersRequest,
};
use prost::Message;
use tonic::{Code, Request, Response, Status};

pub(super) struct Calls;

pub(super) fn refuse(code: Code, what: &str, why: String) -> Status {
    let explained = Explained {
        what: what.into(),
        why,
        next_command: "skcli module list".into(),
        ..Explained::default()
    };
    Status::with_details(code, "not shown", explained.encode_to_vec().into())
}

/// Repeats the request.
fn echo(verb: &str, request: Request<ModuleRequest>) -> Result<Response<ChangeReply>, Status> {
    let ModuleRequest {
        module,
        server,
        dry_run,
        author,
        wait_s,
        from_script,
        ..
    } = request.into_inner();
    let who = if from_script { "script " } else { "" };
    let line =
        format!("{verb} {module} on ({server}) by {who}{author}, wait {wait_s}, dry run {dry_run}");
    Ok(Response::new(ChangeReply::new([line], 7)))
}

fn module_state(module: &str) -> ModuleStateReply {
    let server = |name: &str, state: ModuleState| ServerModuleReply {
        server: name.into(),
        state: state.into(),
        ..ServerModuleReply::default()
    };
    let resource = |name: &str, value: &str| ResourceReply {
        name: name.into(),
        value: value.into(),
        ..ResourceReply::default()
    };
    let watching = ServerModuleReply {
        resources: vec![resource("tcp.http", "up"), resource("custom.x", "down")],
        rules: vec![RuleReply {
            label: "c_x".into(),
            ..RuleReply::default()
        }],
        ..server("s1", ModuleState::Prim)
    };
    let servers = vec![
        watching,
        server("s2", ModuleState::Second),
        server("s3", ModuleState::Unknown),
    ];
    ModuleStateReply {
        module: module.into(),
        servers,
        ..ModuleStateReply::default()
    }
}

#[tonic::async_trait]
impl Module for Calls {
    type LogStream = Stream<LogLine>;

    async fn install(
        &self,
        request: Request<InstallRequest>,
    ) -> Result<Response<InstallReply>, Status> {
        let request = request.into_inner();
        let package = module::Package::read(&request.package)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let package_hash = package
            .hash()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let notices = vec![format!(
            "for {} by {}",
            request.servers.join(" "),
            request.author
        )];
        Ok(Response::new(InstallReply {
            mode: "mirror".into(),
            package_hash,
            notices,
            plan: Vec::new(),
            typed: None,
            is_without_files: false,
            both_have_files: false,
        }))
    }

    async fn configuration(
        &self,
        request: Request<ConfigurationRequest>,
    ) -> Result<Response<ConfigurationReply>, Status> {
        let version = |version, number, author: &str| ConfigurationVersion {
            version,
            number,
            at_unix_ms: 1_764_500_000_000,
            author: author.into(),
            package_hash: format!("{version:064}"),
        };
        assert_eq!(request.into_inner().module, "pg");
        Ok(Response::new(ConfigurationReply {
            package: package().into(),
            versions: vec![version(57, 2, "ann"), version(12, 1, "bob")],
        }))
    }

    async fn configure(
        &self,
        request: Request<ConfigureRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let request = request.into_inner();
        said(format!(
            "configure {} with {} or {} by {}, dry run {}",
            request.module,
            if request.package.is_empty() {
                "nothing"
            } else {
                "a package"
            },
            request.version,
            request.author,
            request.dry_run
        ))
    }

    async fn uninstall(&self, _: Request<ModuleRequest>) -> Result<Response<ChangeReply>, Status> {
        Err(Status::internal("the disk is full"))
    }

    async fn list(
        &self,
        _: Request<ModuleListRequest>,
    ) -> Result<Response<ModuleListReply>, Status> {
        Ok(Response::new(ModuleListReply {
            modules: vec![module_state("pg")],
        }))
    }

    async fn state(
        &self,
        request: Request<ModuleStateRequest>,
    ) -> Result<Response<ModuleStateReply>, Status> {
        Ok(Response::new(module_state(&request.into_inner().module)))
    }

    async fn start(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        echo("start", request)
    }

    async fn stop(&self, request: Request<ModuleRequest>) -> Result<Response<ChangeReply>, Status> {
        echo("stop", request)
    }

    async fn restart(&self, _: Request<ModuleRequest>) -> Result<Response<ChangeReply>, Status> {
        Err(Status::unavailable("no leader"))
    }

    async fn swap(&self, request: Request<ModuleRequest>) -> Result<Response<ChangeReply>, Status> {
        let why = format!("there is no module {}", request.into_inner().module);
        Err(refuse(Code::NotFound, "nothing was swapped", why))
    }

    async fn verify(
        &self,
        request: Request<api::v1::VerifyRequest>,
    ) -> Result<Response<api::v1::VerifyReply>, Status> {
        let why = format!("module {} has no primary", request.into_inner().module);
        Err(refuse(
            Code::FailedPrecondition,
            "nothing was compared",
            why,
        ))
    }

    async fn drill(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        echo("drill", request)
    }

    async fn resync(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        echo("resync", request)
    }

    async fn prim(&self, request: Request<ModuleRequest>) -> Result<Response<ChangeReply>, Status> {
        echo("prim", request)
    }

    async fn force(&self, request: Request<ForceRequest>) -> Result<Response<ChangeReply>, Status> {
        let ForceRequest {
            module,
            server,
            epoch,
            reason,
            dry_run,
            author,
            wait_s,
        } = request.into_inner();
        let line = format!(
            "force {module} on ({server}) at {epoch} by {author} ({reason}), wait {wait_s}, dry run {dry_run}"
        );
        Ok(Response::new(ChangeReply::new([line], 8)))
    }

    async fn diverged(
        &self,
        request: Request<DivergedRequest>,
    ) -> Result<Response<DivergedReply>, Status> {
        let file = DivergedFile {
            path: format!("{}/a", request.into_inner().module),
            size: 2048,
            kept_at_unix_ms: 1000,
            why: "removed".into(),
        };
        let set = DivergedSet {
            id: 5,
            directory: "/srv/.pg.sidekick-diverged/5".into(),
            why: "s2 is primary by force (by ann)".into(),
            files_total: 2,
            bytes_total: 8192,
            files: vec![file],
            trees: vec!["/srv/.pg.sidekick-diverged/5/tree".into()],
        };
        let server = |server: &str, answers, pending, sets| DivergedServer {
            server: server.into(),
            answers,
            pending,
            sets,
            ..DivergedServer::default()
        };
        Ok(Response::new(DivergedReply {
            servers: vec![
                server("s1", true, 0, vec![set]),
                server("s2", false, 7, Vec::new()),
                DivergedServer {
                    copy_is_closed: true,
                    ..server("s3", false, 0, Vec::new())
                },
            ],
        }))
    }

    async fn discard_diverged(
        &self,
        request: Request<DiscardDivergedRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let DiscardDivergedRequest {
            module,
            server,
            id,
            dry_run,
            author,
        } = request.into_inner();
        Ok(Response::new(ChangeReply::new(
            [format!(
                "discard {id} of {module} on ({server}) by {author}, dry run {dry_run}"
            )],
            8,
        )))
    }

    async fn place(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        echo("place", request)
    }

    async fn second(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        echo("second", request)
    }

    async fn log(&self, request: Request<LogRequest>) -> Result<Response<Self::LogStream>, Status> {
        let line = LogLine {
            level: "info".into(),
            text: format!("line of \u{1b}{}", request.into_inner().module),
            script: "start_prim".into(),
            ..LogLine::default()
        };
        Ok(stream(vec![line]))
    }

    async fn set_resource(
        &self,
        request: Request<SetResourceRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let SetResourceRequest {
            module,
            resource,
            value,
            detail,
            dry_run,
            author,
        } = request.into_inner();
        said(format!(
            "{resource} of {module} is {value} ({detail}) by {author}, dry run {dry_run}"
        ))
    }

    async fn switch_checkers(
        &self,
        request: Request<SwitchCheckersRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let SwitchCheckersRequest {
            module,
            on,
            dry_run,
            author,
        } = request.into_inner();
        said(format!(
            "checkers of {module}: {on} by {author}, dry run {dry_run}"
        ))
    }

    async fn switch_class(
        &self,
        request: Request<api::v1::SwitchClassRequest>,
    ) -> Result<Response<api::v1::ClassesReply>, Status> {
        let request = request.into_inner();
        let class = |name: &str| api::v1::ClassReply {
            name: name.to_owned(),
            enabled: request.enable && request.class == name,
            resources: vec![format!("proc.{name}")],
        };
        Ok(Response::new(api::v1::ClassesReply {
            classes: vec![class("batch"), class("mail")],
            plan: Vec::new(),
        }))
    }

    async fn count_failures(
        &self,
        request: Request<api::v1::CountFailuresRequest>,
    ) -> Result<Response<api::v1::FailuresReply>, Status> {
        let failures = match request.into_inner().counting() {
            api::v1::Counting::Check => 3,
            api::v1::Counting::Add => 4,
            api::v1::Counting::Reset => 0,
        };
        Ok(Response::new(api::v1::FailuresReply {
            failures,
            failures_max: 3,
            within_s: 3600,
            plan: Vec::new(),
        }))
    }

    async fn ask(&self, request: Request<AskRequest>) -> Result<Response<AskReply>, Status> {
        Ok(Response::new(AskReply {
            ran: true,
            output: request.into_inner().script,
            failure: String::new(),
        }))
    }

    async fn disable_units(
        &self,
        _: Request<api::v1::DisableUnitsRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn note(&self, request: Request<NoteRequest>) -> Result<Response<ChangeReply>, Status> {
        let NoteRequest {
            module,
            text,
            level,
        } = request.into_inner();
        said(format!("{level} of {module}: {text}"))
    }

    async fn explain(&self, _: Request<ModuleRequest>) -> Result<Response<ExplainReply>, Status> {
        Ok(Response::new(ExplainReply::default()))
    }
}

/// A package with one script.
fn package() -> Vec<u8> {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [
        (
            "conf/userconfig.xml",
            r#"<safe><service mode="mirror"><rfs><replicated dir="/srv/pg"/></rfs></service></safe>"#,
        ),
        ("bin/start_prim", "#!/bin/sh\n"),
    ] {
        let file = directory.path().join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }
    module::Package::pack(directory.path()).unwrap()
}
