require "json"

# A topology file. It refuses what the testbed refuses (testbed/src/topology/validation.rs), before any machine boots.
class Topology
  BUILT_IN = File.expand_path("../testbed/topologies", __dir__)
  HOSTS = (1..199).freeze
  PORTS = (1..65_535).freeze
  # The ports of the daemon: its health URL, and the cluster's.
  RESERVED_PORTS = [9010, 9453].freeze
  RESERVED_NAMES = %w[client switch alone lastprim].freeze
  MEMBER_NAME_MAX = 8
  NAME_MAX = 32
  MEMBERS_MAX = 64
  FARM_SERVERS_MAX = 16

  # What a field may hold: in words, and as a test.
  TEXT = ["a text", ->(value) { value.is_a?(String) }].freeze
  NUMBER = ["a whole number", ->(value) { value.is_a?(Integer) }].freeze
  NAMES = ["a list of names", ->(value) { value.is_a?(Array) && value.all?(String) }].freeze
  OBJECTS = ["a list of objects", ->(value) { value.is_a?(Array) && value.all?(Hash) }].freeze
  FLAG = ["true or false", ->(value) { [true, false].include?(value) }].freeze
  KIND = ["mirror or farm", ->(value) { %w[mirror farm].include?(value) }].freeze
  HOME = ["the name of a server", ->(value) { value.nil? || value.is_a?(String) }].freeze

  def self.load(name)
    built_in = Dir[File.join(BUILT_IN, "*.json")].sort.to_h { |path| [File.basename(path, ".json"), path] }
    path = built_in.fetch(name, name)
    abort "no topology #{name}: set TOPOLOGY to #{built_in.keys.join(', ')}, or the path of a JSON file" unless File.file?(path)
    new(path)
  end

  def initialize(path)
    @path = path
    @fields = parse
    check_shape
    check_name(name, NAME_MAX)
    check_members
    check_hosts
    modules.each_with_index do |mod, index|
      check_name(mod["name"], NAME_MAX)
      check_servers(mod)
      check_kind(mod)
      check_port(mod)
      check_neighbours(mod, modules.take(index))
    end
  end

  def name
    @fields["name"]
  end

  def members
    @fields["members"]
  end

  def store?
    @fields.fetch("store", false)
  end

  def modules
    @fields.fetch("modules", [])
  end

  private

  def refuse(mistake)
    abort "#{@path} is no valid topology: #{mistake}"
  end

  def parse
    fields = JSON.parse(File.read(@path))
    fields.is_a?(Hash) ? fields : refuse("it holds no JSON object: start from a copy of a file in #{BUILT_IN}")
  rescue JSON::ParserError => e
    refuse "it is not JSON (#{e.message.lines.first.strip}): mend its syntax"
  end

  def check_shape
    check_fields("the topology", @fields, { name: TEXT, members: OBJECTS }, { description: TEXT, store: FLAG, modules: OBJECTS })
    members.each.with_index(1) do |member, place|
      check_fields("member #{place}", member, { name: TEXT, host: NUMBER }, { witness: FLAG })
    end
    modules.each.with_index(1) do |mod, place|
      required = { name: TEXT, kind: KIND, servers: NAMES, host: NUMBER, port: NUMBER }
      check_fields("module #{place}", mod, required, { home: HOME, depends_on: NAMES })
    end
  end

  def check_fields(owner, fields, required, optional)
    known = required.merge(optional)
    fields.each do |field, value|
      wanted, test = known[field.to_sym]
      refuse "#{owner} has the unknown field #{field}: use only #{known.keys.join(', ')}" unless test
      refuse "#{field} of #{owner} is #{value.to_json}: write #{wanted}" unless test.call(value)
    end
    required.each do |field, (wanted, _)|
      refuse "#{owner} lacks the field #{field}: add it, with #{wanted}" unless fields.key?(field.to_s)
    end
  end

  def check_name(name, length_max)
    return if name.length <= length_max && name.match?(/\A[a-z][a-z0-9-]*\z/)

    refuse "#{name.inspect} is no name, because names become parts of paths and commands: " \
           "use up to #{length_max} small letters, digits and hyphens, with a letter first"
  end

  def check_members
    if members.empty? || members.first["witness"]
      refuse "the first member is no server, but it makes the cluster: list a server first"
    end
    refuse "it has #{members.size} members, and a cluster has at most #{MEMBERS_MAX}: remove some" if members.size > MEMBERS_MAX
    if store? && (members.size != 2 || members.last["witness"])
      refuse "a store is for two servers without a witness: remove the store"
    end
    names = members.map { |member| member["name"] }
    names.each do |name|
      check_name(name, MEMBER_NAME_MAX)
      refuse "the name #{name} is reserved: give the member another one" if RESERVED_NAMES.include?(name)
      refuse "the member #{name} is listed twice, but a name stands for one machine: remove or rename one" if names.count(name) > 1
    end
  end

  def check_hosts
    owners = {}
    (members + modules).each do |owner|
      name, host = owner.values_at("name", "host")
      unless HOSTS.cover?(host)
        refuse "#{name} has the host number #{host}, which a lab does not give out: choose one from #{HOSTS.min} to #{HOSTS.max}"
      end
      refuse "#{owners[host]} and #{name} have the same host number #{host}, and so the same address: give each its own" if owners[host]
      owners[host] = name
    end
  end

  def check_servers(mod)
    name, servers = mod.values_at("name", "servers")
    servers.each do |server|
      member = members.find { |other| other["name"] == server }
      refuse "#{name} is placed on #{server}, which does not exist: add it to the members" unless member
      refuse "#{name} is placed on the witness #{server}, which hosts no modules: name a server" if member["witness"]
      refuse "#{name} names the server #{server} twice, but runs there only once: name another one" if servers.count(server) > 1
    end
  end

  def check_kind(mod)
    name, servers, home = mod.values_at("name", "servers", "home")
    if mod["kind"] == "farm"
      refuse "the farm #{name} has #{servers.size} servers: name 1 to #{FARM_SERVERS_MAX}" unless servers.size.between?(1, FARM_SERVERS_MAX)
      refuse "the farm #{name} runs on all its servers: remove its home" if home
    else
      refuse "the mirror #{name} is placed on #{servers}, but has one primary and one secondary: name exactly two" if servers.size != 2
      refuse "the home of #{name} is none of its servers: choose #{servers.join(' or ')}" if home && !servers.include?(home)
    end
  end

  def check_port(mod)
    name, port = mod.values_at("name", "port")
    refuse "#{name} has the port #{port}, which does not exist: choose one from #{PORTS.min} to #{PORTS.max}" unless PORTS.cover?(port)
    refuse "#{name} has the port #{port}, which is reserved for the daemon: choose another one" if RESERVED_PORTS.include?(port)
  end

  # Compares a module with those that stand before it.
  def check_neighbours(mod, earlier)
    name, port = mod.values_at("name", "port")
    names = earlier.map { |other| other["name"] }
    refuse "the module #{name} is listed twice, but a cluster knows a module by its name: remove or rename one" if names.include?(name)
    rival = earlier.find { |other| other["port"] == port && (other["servers"] & mod["servers"]).any? }
    refuse "#{rival['name']} and #{name} share a server and the port #{port}, where only one can listen: give each its own port" if rival
    needed = (mod.fetch("depends_on", []) - names).first
    refuse "#{name} depends on #{needed}, which does not stand before it: list the modules in the order of their start" if needed
  end
end
