// Notes which control group connects to which TCP or UDP port of this server. See `src/calls.rs`.

#include <linux/bpf.h>
#include <linux/in.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define ADDRESSES_MAX 4096
// Between two readings. A call that does not fit is noted when it is repeated.
#define CALLS_MAX 1024
#define ALLOW 1
// A datagram to a port from this one on is usually a reply.
#define RANDOM_PORTS 32768

// An IPv6 address, or a mapped IPv4 address.
struct address {
	__be32 words[4];
};

struct call {
	__u64 control_group;
	struct address address;
	__u32 port;
	__u32 protocol;
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, ADDRESSES_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct address);
	__type(value, __u8);
} own_addresses SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, CALLS_MAX);
	__type(key, struct call);
	__type(value, __u8);
} calls SEC(".maps");

static __always_inline int note(struct bpf_sock_addr *request, struct address address)
{
	struct call call = { bpf_get_current_cgroup_id(), address, bpf_ntohs(request->user_port), request->protocol };
	int counts = call.protocol == IPPROTO_TCP || (call.protocol == IPPROTO_UDP && call.port < RANDOM_PORTS);
	__u8 present = 1;

	// A lookup takes no lock, unlike a change.
	if (counts && bpf_map_lookup_elem(&own_addresses, &call.address) && !bpf_map_lookup_elem(&calls, &call))
		bpf_map_update_elem(&calls, &call, &present, BPF_ANY);
	return ALLOW;
}

static __always_inline int note_ipv4(struct bpf_sock_addr *request)
{
	return note(request, (struct address){ { 0, 0, bpf_htonl(0xffff), request->user_ip4 } });
}

static __always_inline int note_ipv6(struct bpf_sock_addr *request)
{
	// The verifier accepts only single words at constant offsets.
	volatile __be32 *to = request->user_ip6;
	return note(request, (struct address){ { to[0], to[1], to[2], to[3] } });
}

SEC("cgroup/connect4")
int on_connect4(struct bpf_sock_addr *request)
{
	return note_ipv4(request);
}

SEC("cgroup/connect6")
int on_connect6(struct bpf_sock_addr *request)
{
	return note_ipv6(request);
}

SEC("cgroup/sendmsg4")
int on_sendmsg4(struct bpf_sock_addr *request)
{
	return note_ipv4(request);
}

SEC("cgroup/sendmsg6")
int on_sendmsg6(struct bpf_sock_addr *request)
{
	return note_ipv6(request);
}

char program_license[] SEC("license") = "MIT OR Apache-2.0";
