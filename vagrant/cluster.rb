require "shellwords"
require_relative "package"
require_relative "topology"

# The addresses of a topology, and the steps of ./provision that make its cluster.
class Cluster
  # VirtualBox allows these networks without further configuration.
  NETWORKS = %w[192.168.56 192.168.57].freeze
  # Each address moves up by this much, because the host takes the first one of each network.
  HOST_OFFSET = 10
  # Where both servers of a pair mount their store, a folder of the host.
  STORE = "/mnt/store".freeze

  def initialize(name)
    @topology = Topology.load(name)
  end

  def members
    @topology.members
  end

  def store?
    @topology.store?
  end

  def addresses(owner)
    NETWORKS.map { |network| "#{network}.#{owner['host'] + HOST_OFFSET}" }
  end

  def pages
    modules.map { |mod| "#{mod['name']}: http://#{addresses(mod).first}:#{mod['port']}/" }
  end

  def box
    # Vagrant takes a box that it knows by this name, whatever the URL says.
    ENV.fetch("BOX") { box_url ? File.basename(box_url.sub(/[?#].*/, ""), ".box") : "debian/bookworm64" }
  end

  # A URL or a path, from which the box comes instead of the public registry.
  def box_url
    ENV["BOX_URL"] unless ENV.fetch("BOX_URL", "").empty?
  end

  # The path of the package. Aborts if there is none, or if the box cannot install it.
  def package
    @package ||= Package.new(ENV.fetch("PACKAGE", File.expand_path("../dist/sidekick_*.deb", __dir__))).tap { |found| found.check(box) }
    @package.path
  end

  # The block returns Vagrant's communicator for the name of a member.
  def form(&communicator)
    @communicator = communicator
    members.each { |member| install(member) }
    first, *others = members
    step(first["name"], "init", @topology.name, ENV.fetch("LEASE", "default"), *addresses(first))
    others.each do |member|
      token = step(first["name"], "token", kind(member))
      step(member["name"], "join", addresses(first).first, token, *addresses(member))
    end
    step(first["name"], "store", STORE) if store?
    modules.each { |mod| start(mod) }
  end

  private

  def modules
    @topology.modules
  end

  def kind(member)
    member["witness"] ? "witness" : "server"
  end

  def install(member)
    machine = @communicator.call(member["name"])
    machine.upload(File.join(__dir__, "provision"), "/tmp/provision")
    machine.upload(package, "/tmp/sidekick.deb")
    step(member["name"], "install", "/tmp/sidekick.deb", kind(member))
  end

  def start(mod)
    name, servers, home = mod.values_at("name", "servers", "home")
    needed = modules.select { |other| mod.fetch("depends_on", []).include?(other["name"]) }
    servers.each { |server| step(server, "directory", name) }
    step(home || servers.first, "module", name, mod["kind"], servers.join(","), home || "alone", addresses(mod).first, mod["port"],
         *needed.map { |other| "#{other['name']}=#{addresses(other).first}" })
  end

  def step(member, *words)
    output = +""
    @communicator.call(member).sudo(["bash", "/tmp/provision", *words].shelljoin) { |stream, text| output << text if stream == :stdout }
    output.strip
  end
end
