# Only the cops that find mistakes. Those for taste differ among the versions in Debian and Ubuntu.
AllCops:
  # Vagrant's own installers bring their own Ruby, which may be older than the system's.
  TargetRubyVersion: 2.7
  NewCops: disable
  SuggestExtensions: false

Layout:
  Enabled: false
Metrics:
  Enabled: false
Naming:
  Enabled: false
Style:
  Enabled: false
