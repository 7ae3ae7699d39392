//! Keeps `image prune` from removing the images that a failover needs.
//!
//! On the standby, each image has a stopped container that cannot start. A tag would not do: pruning removes the tags of unused images, and
//! also the usual name of a used image that has a second one.

use std::collections::{BTreeMap, BTreeSet};

use super::Stack;
use super::container::{fields, text};
use super::engine::{Client, reference};
use crate::Result;

/// Its value is the module.
const LABEL: &str = "sidekick.holds-image-for";
/// No image has this program.
const PROGRAM: &str = "/sidekick-only-holds-this-image";
/// The repository of the tags on a primary with the store of containerd. Release 0.4 gave such tags on the standby too.
const REPOSITORY: &str = "localhost/sidekick";

/// The holds of one module on this server.
pub(super) struct Holds<'a> {
    module: &'a str,
    client: Client,
    /// The ID of each stopped container, by that of its image.
    containers: BTreeMap<String, String>,
    tags: BTreeSet<String>,
}

impl<'a> Holds<'a> {
    pub(super) fn of(stack: &'a Stack) -> Result<Holds<'a>> {
        let (module, client) = (stack.module.as_str(), stack.client());
        let filter = format!("--filter=label={LABEL}={module}");
        let ids = client.list(&["ps", "--all", "--quiet", &filter])?;
        let found = client.inspect("container", ids.iter().map(String::as_str))?;
        let containers = found.iter().map(|json| {
            let image = text(&json["Image"]).trim_start_matches("sha256:");
            (image.to_owned(), text(&json["Id"]).to_owned())
        });
        let mut tags = client.list(&["images", "--format", "{{.Repository}}:{{.Tag}}"])?;
        tags.retain(|tag| {
            tag.starts_with(&format!("{REPOSITORY}:")) && tag.ends_with(&format!(".{module}"))
        });
        Ok(Holds {
            module,
            client,
            containers: containers.collect(),
            tags,
        })
    }

    fn tag_of(&self, image: &str) -> String {
        format!("{REPOSITORY}:{image:.12}.{}", self.module)
    }

    pub(super) fn add_container(&self, image: &str) -> Result<()> {
        if self.containers.contains_key(image) {
            return Ok(());
        }
        let found = self.client.inspect("image", [image])?;
        // An anonymous volume would outlast `container prune`.
        let volumes = found
            .iter()
            .flat_map(|json| fields(&json["Config"]["Volumes"]))
            .map(|(path, _)| format!("--tmpfs=/{}", path.trim_start_matches('/')));
        let mut arguments = vec![
            "create".to_owned(),
            format!("--name=sidekick-{}-image-{image:.12}", self.module),
            format!("--label={LABEL}={}", self.module),
            format!("--entrypoint={PROGRAM}"),
            "--network=none".to_owned(),
        ];
        arguments.extend(volumes.chain([reference(image)]));
        let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
        self.client.run(&arguments).map(drop)
    }

    /// The store of containerd removes even the image of a running container when a build takes its only name.
    pub(super) fn add_tag(&self, image: &str) -> Result<()> {
        let tag = self.tag_of(image);
        if !self.tags.contains(&tag) {
            self.client.run(&["tag", &reference(image), &tag])?;
        }
        Ok(())
    }

    /// Removes the containers of all images except the `kept` ones. An image goes too if it has no name, and is not `needed`.
    pub(super) fn release_containers(&self, kept: &BTreeSet<String>, needed: &BTreeSet<String>) {
        for (image, id) in self
            .containers
            .iter()
            .filter(|(image, _)| !kept.contains(*image))
        {
            let _ = self.client.run(&["rm", "--volumes", id]);
            let unnamed = ["images", "--quiet", "--no-trunc", "--filter=dangling=true"];
            if !needed.contains(image)
                && (self.client.list(&unnamed)).is_ok_and(|unnamed| unnamed.contains(image))
            {
                let _ = self.client.run(&["rmi", &reference(image)]);
            }
        }
    }

    /// Removes the tags of all images except the `kept` ones. An image stays if it has another tag or a container.
    pub(super) fn release_tags(&self, kept: &BTreeSet<String>) {
        let kept = BTreeSet::from_iter(kept.iter().map(|image| self.tag_of(image)));
        for tag in self.tags.difference(&kept) {
            let _ = self.client.run(&["rmi", tag]);
        }
    }
}
