require "open3"

# The Debian package of Sidekick, and whether a box can install it.
class Package
  # The C library of each release, by the words that the names of its boxes have.
  BOX_LIBCS = {
    /bullseye|debian-?11/ => "2.31",
    /jammy|ubuntu-?22\.?04/ => "2.35",
    /bookworm|debian-?12/ => "2.36",
    /noble|ubuntu-?24\.?04/ => "2.39",
    /trixie|debian-?13/ => "2.41"
  }.freeze
  # The boxes that a refusal names, oldest first: for libvirt, and for VirtualBox.
  OFFERS = [%w[debian/bookworm64 debian/bookworm64], %w[debian/trixie64 bento/debian-13]].freeze

  attr_reader :path

  # The newest file that matches.
  def initialize(pattern)
    @path = Dir[pattern].max_by { |path| File.mtime(path) } ||
            abort("there is no package of Sidekick: run make deb, or set PACKAGE to its path")
  end

  # Aborts if the C library of the box is too old. A box of an unknown release passes.
  def check(box)
    offered = libc_of(box)
    needed = offered && libc_needed
    return unless needed && needed > offered

    abort "#{path} needs the C library #{needed} of the system that built it, and the box #{box} has #{offered}, " \
          "so no machine could install it: #{remedy(needed)}"
  end

  private

  def libc_of(box)
    _, version = BOX_LIBCS.find { |words, _| words.match?(box) }
    version && Gem::Version.new(version)
  end

  def libc_needed
    depends, complaint, status = Open3.capture3("dpkg-deb", "--field", path, "Depends")
    abort "#{path} is no Debian package (#{complaint.strip}): run make deb, or set PACKAGE to one" unless status.success?
    version = depends[/\blibc6 \(>= (\d+(?:\.\d+)*)/, 1]
    version && Gem::Version.new(version)
  rescue Errno::ENOENT
    warn "dpkg-deb is missing, so a box that is too old for #{path} fails only after the boot: install dpkg to know it now"
    nil
  end

  def remedy(needed)
    libvirt, virtualbox = OFFERS.find { |box, _| libc_of(box) >= needed }
    rebuild = "or run make deb on the release of the box"
    return "set BOX_URL to a box with the C library #{needed} or newer, #{rebuild}" unless ENV.fetch("BOX_URL", "").empty?
    return "set BOX to a box with the C library #{needed} or newer, #{rebuild}" unless libvirt

    "export BOX=#{libvirt}#{" (for VirtualBox, BOX=#{virtualbox})" if virtualbox != libvirt}, #{rebuild}"
  end
end
