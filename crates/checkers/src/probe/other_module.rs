//! `<module>`: another module serves.

use super::health_url::HealthUrl;
use crate::Programs;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use std::sync::Arc;

pub(super) struct OtherModule {
    pub(super) name: String,
    /// `None`: this one.
    pub(super) server: Option<String>,
    pub(super) url: Option<HealthUrl>,
    pub(super) programs: Arc<dyn Programs>,
}

impl OtherModule {
    /// The URL to ask, unless the cluster knows the answer.
    fn outside(&self) -> Option<&HealthUrl> {
        self.url
            .as_ref()
            .filter(|_| !self.programs.knows_module_at(&self.name, self.place()))
    }

    fn place(&self) -> &str {
        self.server.as_deref().unwrap_or("this server")
    }
}

#[async_trait]
impl Look for OtherModule {
    async fn look(&self) -> Found {
        if let Some(url) = self.outside() {
            return url.look().await;
        }
        let asked = self
            .programs
            .is_module_up(&self.name, self.server.as_deref());
        let (name, place) = (&self.name, self.place());
        match asked.await.map_err(Fault::Down)? {
            true => Ok(format!("module {name} serves on {place}")),
            false => Err(Fault::Down(format!(
                "module {name} does not serve on {place}"
            ))),
        }
    }

    fn silence(&self) -> Fault {
        if let Some(url) = self.outside() {
            return url.silence();
        }
        let (name, place) = (&self.name, self.place());
        Fault::Unclear(format!(
            "{place} does not report whether module {name} serves"
        ))
    }
}
