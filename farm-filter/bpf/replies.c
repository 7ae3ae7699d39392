// Gives a UDP reply the virtual IP at which its request has arrived. See `src/replies.rs`.

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define ADDRESSES_MAX 4096
// Beyond this, the client that has been silent for longest is forgotten until its next request.
#define CLIENTS_MAX 16384
#define ALLOW 1

// An IPv6 address, or a mapped IPv4 address.
struct address {
	__be32 words[4];
};

// A client of one socket.
struct client {
	__u64 socket;
	struct address address;
	__u64 port;
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, ADDRESSES_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct address);
	__type(value, __u8);
} virtual_ips SEC(".maps");

// The virtual IP to which each client has sent its last request.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, CLIENTS_MAX);
	__type(key, struct client);
	__type(value, struct address);
} called SEC(".maps");

static __always_inline struct address mapped(__be32 address)
{
	return (struct address){ { 0, 0, bpf_htonl(0xffff), address } };
}

// The kernel has reassembled the datagram, and found its socket.
SEC("cgroup_skb/ingress")
int note_request(struct __sk_buff *skb)
{
	struct client client = {};
	struct address local;
	__u32 header_bytes;
	__be16 port;

	if (skb->protocol == bpf_htons(ETH_P_IP)) {
		struct iphdr ip;
		if (bpf_skb_load_bytes(skb, 0, &ip, sizeof(ip)) || ip.protocol != IPPROTO_UDP)
			return ALLOW;
		client.address = mapped(ip.saddr);
		local = mapped(ip.daddr);
		header_bytes = 4 * ip.ihl;
	} else {
		struct ipv6hdr ip;
		if (bpf_skb_load_bytes(skb, 0, &ip, sizeof(ip)) || ip.nexthdr != IPPROTO_UDP)
			return ALLOW;
		__builtin_memcpy(&client.address, &ip.saddr, sizeof(struct address));
		__builtin_memcpy(&local, &ip.daddr, sizeof(struct address));
		header_bytes = sizeof(ip);
	}
	if (bpf_skb_load_bytes(skb, header_bytes, &port, sizeof(port)))
		return ALLOW;
	client.port = port;
	client.socket = bpf_get_socket_cookie(skb);

	// A lookup takes no lock, unlike a change.
	struct address *known = bpf_map_lookup_elem(&called, &client);
	if (!bpf_map_lookup_elem(&virtual_ips, &local)) {
		if (known)
			bpf_map_delete_elem(&called, &client);
	} else if (known) {
		*known = local;
	} else {
		bpf_map_update_elem(&called, &client, &local, BPF_ANY);
	}
	return ALLOW;
}

// A virtual IP that has left this server would make the call fail.
static __always_inline struct address *source_for(struct bpf_sock_addr *call, struct address destination)
{
	struct client client = { bpf_get_socket_cookie(call), destination, (__be16)call->user_port };
	struct address *source = bpf_map_lookup_elem(&called, &client);
	return source && bpf_map_lookup_elem(&virtual_ips, source) ? source : 0;
}

// The source is already set if the socket is bound to an address, or the call has IP_PKTINFO.
SEC("cgroup/sendmsg4")
int reply_ipv4(struct bpf_sock_addr *call)
{
	struct address *source = call->msg_src_ip4 ? 0 : source_for(call, mapped(call->user_ip4));
	if (source)
		call->msg_src_ip4 = source->words[3];
	return ALLOW;
}

SEC("cgroup/sendmsg6")
int reply_ipv6(struct bpf_sock_addr *call)
{
	// The verifier accepts only single words at constant offsets.
	volatile __be32 *from = call->msg_src_ip6, *to = call->user_ip6;
	if (from[0] | from[1] | from[2] | from[3])
		return ALLOW;
	struct address *source = source_for(call, (struct address){ { to[0], to[1], to[2], to[3] } });
	if (source) {
		from[0] = source->words[0];
		from[1] = source->words[1];
		from[2] = source->words[2];
		from[3] = source->words[3];
	}
	return ALLOW;
}

char program_license[] SEC("license") = "MIT OR Apache-2.0";
