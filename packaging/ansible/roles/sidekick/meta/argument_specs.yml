argument_specs:
  main:
    short_description: Install Sidekick, and make a site match its cluster.yaml
    options:
      sidekick_package: {type: str, required: true, description: The deb or rpm on the controller}
      sidekick_cluster: {type: str, required: true, description: "The cluster.yaml on the controller, which may be a template"}
      sidekick_secret: {type: str, required: true, no_log: true, description: The shared secret of the site}
      sidekick_server: {type: str, description: The name of this host in cluster.yaml}
      sidekick_secrets: {type: dict, no_log: true, description: "The content of each file in secrets/, by its name"}
      sidekick_files: {type: list, elements: str, description: "Further files that cluster.yaml names, such as packages"}
      sidekick_upgrade: {type: bool, description: Run a rolling upgrade after a new package}
      sidekick_upgrade_options: {type: list, elements: str, description: Options of skcli cluster upgrade}
      sidekick_apply_options: {type: list, elements: str, description: Options of skcli apply}
