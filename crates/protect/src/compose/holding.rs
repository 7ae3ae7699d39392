//! Keeps `image prune` from removing the images that a failover needs.
//!
//! On the standby, each image has a stopped container that cannot start, because `image prune -a` removes the tags of unused images. An image
//! without a name also has a tag, because `system prune` removes stopped containers. Other images get none: pruning removes the usual name of
//! a used image that has a second one.

use std::collections::{BTreeMap, BTreeSet};

use super::container::{fields, text};
use super::engine::{Client, reference};
use crate::Result;

/// Its value is the module.
const LABEL: &str = "sidekick.holds-image-for";
/// No image has this program.
const PROGRAM: &str = "/sidekick-only-holds-this-image";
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
    pub(super) fn of(module: &'a str, client: Client) -> Result<Holds<'a>> {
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

    /// The IDs of the images that every pruning removes, unless they have a container.
    pub(super) fn unnamed(&self) -> Result<BTreeSet<String>> {
        self.client
            .list(&["images", "--quiet", "--no-trunc", "--filter=dangling=true"])
    }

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
            if !needed.contains(image)
                && self.unnamed().is_ok_and(|unnamed| unnamed.contains(image))
            {
                let _ = self.client.run(&["rmi", &reference(image)]);
            }
        }
    }

    /// Removes all holds, and the containers of an interrupted trial.
    pub(super) fn release_all(&self) -> Result<()> {
        let none = BTreeSet::new();
        super::trial::remove_all(self.module, self.client)?;
        self.release_containers(&none, &none);
        self.release_tags(&none);
        Ok(())
    }

    /// Removes the tags of all images except the `kept` ones. An image stays if it has another tag or a container.
    pub(super) fn release_tags(&self, kept: &BTreeSet<String>) {
        let kept = BTreeSet::from_iter(kept.iter().map(|image| self.tag_of(image)));
        for tag in self.tags.difference(&kept) {
            let _ = self.client.run(&["rmi", tag]);
        }
    }
}
