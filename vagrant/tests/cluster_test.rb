# What the Vagrantfile refuses before a machine boots. Needs neither Vagrant nor a provider.

require "fileutils"
require "minitest/autorun"
require "tmpdir"
require_relative "../cluster"

class VagrantTest < Minitest::Test
  def setup
    @directory = Dir.mktmpdir
  end

  def teardown
    FileUtils.remove_entry(@directory)
  end

  # Returns what the block says as it aborts.
  def refusal(&block)
    capture_io { return assert_raises(SystemExit, &block).message }
  end

  # Fails the test where the block would end the whole run.
  def accepted
    yield
  rescue SystemExit => e
    flunk e.message
  end
end

class TopologyTest < VagrantTest
  # The name of a mistake; the right text in n-1.json, the wrong one, and words of the refusal.
  MISTAKES = {
    member_twice: ['"name": "s2"', '"name": "s1"', "member s1 is listed twice"],
    reserved_member: ['"name": "s2"', '"name": "alone"', "alone is reserved"],
    long_member_name: ['"name": "s2"', '"name": "server-22"', "up to 8"],
    witness_first: ['"host": 1}', '"host": 1, "witness": true}', "list a server first"],
    server_twice: ['["s1", "s4"]', '["s1", "s1"]', "server s1 twice"],
    unknown_server: ['["s1", "s4"]', '["s1", "s9"]', "s9, which does not exist"],
    module_on_witness: ['["s1", "s4"]', '["s1", "w"]', "on the witness w"],
    mirror_on_one_server: ['["s1", "s4"]', '["s1"]', "exactly two"],
    mirror_on_three_servers: ['["s1", "s4"]', '["s1", "s2", "s4"]', "exactly two"],
    farm_without_servers: ['"mirror", "servers": ["s1", "s4"]', '"farm", "servers": []', "1 to 16"],
    farm_with_home: ['"mirror"', '"farm"', "remove its home"],
    foreign_home: ['"home": "s1"', '"home": "s2"', "choose s1 or s4"],
    unknown_dependency: ['"home": "s1"', '"depends_on": ["bank"]', "depends on bank"],
    later_dependency: ['"home": "s1"', '"depends_on": ["mail"]', "depends on mail"],
    host_twice: ['"host": 111', '"host": 4', "s4 and shop have the same host number"],
    host_too_high: ['"host": 111', '"host": 200', "from 1 to 199"],
    host_zero: ['"host": 111', '"host": 0', "from 1 to 199"],
    host_as_text: ['"host": 111', '"host": "111"', "write a whole number"],
    port_twice: ["8111", "8112", "shop and mail share a server and the port 8112"],
    reserved_port: ["8111", "9453", "reserved for the daemon"],
    port_too_high: ["8111", "65536", "from 1 to 65535"],
    missing_port: [', "port": 8111', "", "lacks the field port"],
    module_twice: ["mail", "shop", "module shop is listed twice"],
    path_as_name: ["mail", "../mail", "is no name"],
    store_of_many: ['"members"', '"store": true, "members"', "two servers without a witness"],
    unknown_kind: ['"mirror"', '"light"', "mirror or farm"],
    unknown_field: ["home", "house", "unknown field house"],
    broken_json: ["{", "", "not JSON"]
  }.freeze

  def changed(topology, right, wrong)
    text = File.read(File.join(Topology::BUILT_IN, "#{topology}.json"))
    assert_includes text, right
    File.join(@directory, "changed.json").tap { |path| File.write(path, text.sub(right, wrong)) }
  end

  MISTAKES.each do |mistake, (right, wrong, words)|
    define_method("test_#{mistake}_is_refused") do
      path = changed("n-1", right, wrong)
      assert_includes refusal { Cluster.new(path) }, words
    end
  end

  def test_every_topology_of_the_testbed_is_accepted
    paths = Dir[File.join(Topology::BUILT_IN, "*")]
    refute_empty paths
    paths.each { |path| refute_empty(accepted { Cluster.new(File.basename(path, ".json")).pages }) }
  end

  def test_modules_that_never_meet_may_share_a_port
    assert_equal(2, accepted { Cluster.new(changed("chain", "8112", "8111")).pages.grep(/:8111/).size })
  end

  def test_the_last_host_number_is_accepted
    assert_equal(["shop: http://192.168.56.209:8111/"], accepted { Cluster.new(changed("pair", '"host": 111', '"host": 199')).pages })
  end

  def test_an_unknown_topology_is_refused_with_the_known_ones
    assert_includes refusal { Cluster.new("ring") }, "n-1, pair"
  end
end

class PackageTest < VagrantTest
  def setup
    super
    @environment = ENV.to_h
    ENV.delete("BOX")
    ENV.delete("BOX_URL")
    ENV["PACKAGE"] = File.join(@directory, "sidekick.deb")
  end

  def teardown
    ENV.replace(@environment)
    super
  end

  # Makes an empty package with the line Depends of packaging/deb.
  def build(libc)
    FileUtils.mkdir_p(File.join(@directory, "tree/DEBIAN"), mode: 0o755)
    File.write(File.join(@directory, "tree/DEBIAN/control"), <<~CONTROL)
      Package: sidekick
      Version: 1
      Architecture: all
      Maintainer: Nobody <nobody@localhost>
      Depends: libc6 (>= #{libc}), libgcc-s1, mount, passwd
      Description: nothing
    CONTROL
    said, status = Open3.capture2e("dpkg-deb", "-Znone", "--build", File.join(@directory, "tree"), ENV.fetch("PACKAGE"))
    assert status.success?, said
  rescue Errno::ENOENT
    skip "needs the program dpkg-deb"
  end

  def package
    Cluster.new("pair").package
  end

  def assert_package_accepted
    assert_equal(ENV.fetch("PACKAGE"), accepted { package })
  end

  def test_the_default_box_takes_a_package_for_its_own_or_an_older_library
    %w[2.4 2.34 2.36].each do |libc|
      build(libc)
      assert_package_accepted
    end
  end

  def test_regression_a_newer_library_is_refused_with_boxes_that_have_it
    build("2.38")
    said = refusal { package }
    assert_match(%r{needs the C library 2\.38 .* debian/bookworm64 has 2\.36}, said)
    boxes = said.scan(%r{BOX=([\w/-]+)}).flatten
    assert_equal %w[debian/trixie64 bento/debian-13], boxes
    boxes.each do |box|
      ENV["BOX"] = box
      assert_package_accepted
    end
  end

  def test_a_library_newer_than_all_known_boxes_is_refused
    build("2.99")
    assert_includes refusal { package }, "set BOX to a box with the C library 2.99"
  end

  def test_a_box_of_an_unknown_release_is_trusted
    build("2.99")
    ENV["BOX"] = "ours/base"
    assert_package_accepted
  end

  def test_a_box_from_a_url_has_a_name_of_its_own_and_is_checked
    build("2.36")
    cluster = Cluster.new("pair")
    assert_nil cluster.box_url
    ENV["BOX_URL"] = "https://boxes.example/jammy-vagrant.box?key=1"
    assert_equal [ENV.fetch("BOX_URL"), "jammy-vagrant"], [cluster.box_url, cluster.box]
    assert_includes refusal { package }, "set BOX_URL to a box with the C library 2.36"
    ENV["BOX"] = "ours"
    assert_equal "ours", cluster.box
  end

  def test_a_host_without_dpkg_is_warned
    build("2.38")
    ENV["PATH"] = @directory
    assert_output(nil, /dpkg-deb is missing/) { assert_package_accepted }
  end

  def test_a_broken_package_is_refused
    build("2.36")
    File.write(ENV.fetch("PACKAGE"), "text")
    assert_includes refusal { package }, "is no Debian package"
  end

  def test_a_missing_package_is_refused
    assert_includes refusal { package }, "run make deb"
  end
end
