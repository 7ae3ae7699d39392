// The programs of one farm on one interface. `farm_ingress` decides, `farm_early` drops in the driver what it would drop
// anyway, and `farm_egress` keeps back what must never leave. `src/tests/reference.rs` must agree on every frame.

#include "answer.h"

// Other filters on the interface, those of other farms too, see the frame next.
#define TC_CONTINUE (-1)
#define TC_DROP 2
#define PACKET_HOST 0

// Whether this server holds the connection. TIME_WAIT does not count, because the client may have used the same port for a
// new connection to another server.
INLINE bool has_socket(struct __sk_buff *skb, const struct ip *ip, const struct flow *flow)
{
	struct bpf_sock *socket;
	if (ip->is_v6) {
		struct {
			struct address client, service;
			struct ports ports;
		} tuple = { flow->client, ip->destination, flow->ports };
		socket = bpf_skc_lookup_tcp(skb, (void *)&tuple, sizeof(struct bpf_sock_tuple), BPF_F_CURRENT_NETNS, 0);
	} else {
		struct {
			__be32 client, service;
			struct ports ports;
		} tuple = { flow->client.back >> 32, ip->destination.back >> 32, flow->ports };
		socket = bpf_skc_lookup_tcp(skb, (void *)&tuple, sizeof(tuple), BPF_F_CURRENT_NETNS, 0);
	}
	if (!socket)
		return false;
	__u32 state = socket->state;
	bpf_sk_release(socket);
	return state != BPF_TCP_LISTEN && state != BPF_TCP_TIME_WAIT;
}

INLINE bool is_server(mac_t mac)
{
	volatile struct bank *bank = active_bank();
	for (int slot = 0; bank && mac && slot < SERVERS_MAX; slot++)
		if (bank->macs[slot] == mac)
			return true;
	return false;
}

// Directed delivery: a packet goes to the owner, and from there along the stragglers by rising slot until one knows it.
__noinline int next_server(__u32 word, mac_t from, __u32 needs_socket)
{
	union bucket bucket = { .word = word };
	if (bucket.flags & OWN)
		return bucket.first_straggler;
	if (is_server(from))
		return needs_socket ? bucket.next_straggler : SERVERS_MAX;
	return needs_socket && bucket.owner >= SERVERS_MAX ? bucket.first_straggler : bucket.owner;
}

// Decides a packet that begins with its transport header.
INLINE struct outcome judge_flow(const struct frame *frame, const struct ip *ip, int index)
{
	struct flow flow;
	union bucket bucket;
	if (has_ports(ip->protocol)) {
		if (!parse_transport(frame, ip, &flow))
			return (struct outcome){ MALFORMED };
	} else if (ip->protocol != (ip->is_v6 ? ICMPV6 : ICMP)) {
		return (struct outcome){ NO_RULE };
	} else if (!parse_icmp(frame, ip, &flow)) {
		return (struct outcome){ MALFORMED };
	}
	if (flow.protocol == ICMP)
		bucket = bucket_of_host(flow.client);
	else if (!bucket_of_flow(ip, index, &flow, &bucket))
		return (struct outcome){ NO_RULE };

	if (bucket.flags & (flow.needs_socket ? SETTLED : OWN))
		return (struct outcome){ TAKEN };
	if (flow.needs_socket && bucket.flags && has_socket(frame->skb, ip, &flow))
		return (struct outcome){ bucket.flags & OWN ? TAKEN : KEPT };
	if (!settings.is_directed)
		return (struct outcome){ LEFT };
	return (struct outcome){ FORWARDED, next_server(bucket.word, frame->from, flow.needs_socket) };
}

INLINE struct datagram datagram_of(const struct ip *ip, int index)
{
	return (struct datagram){ ip->source, ip->id, index, ip->is_v6 ? 0 : ip->protocol };
}

// Every server takes a fragment that has overtaken the first one. Only the server that also takes the first can answer.
INLINE struct outcome judge_packet(const struct frame *frame, const struct ip *ip, int index)
{
	if (ip->piece == LATER_FRAGMENT) {
		struct datagram datagram = datagram_of(ip, index);
		struct outcome *first = bpf_map_lookup_elem(&farm_datagrams, &datagram);
		if (!first)
			return (struct outcome){ EARLY_FRAGMENT };
		return *first;
	}
	struct outcome outcome = judge_flow(frame, ip, index);
	if (ip->piece == FIRST_FRAGMENT) {
		struct datagram datagram = datagram_of(ip, index);
		struct outcome first = outcome;
		bpf_map_update_elem(&farm_datagrams, &datagram, &first, BPF_ANY);
	}
	return outcome;
}

// Each step costs one hop, so that a packet cannot circle between servers whose tables differ.
INLINE enum verdict forward(const struct frame *frame, const struct ip *ip, __u64 slot)
{
	volatile struct bank *bank = active_bank();
	if (!bank || slot >= SERVERS_MAX || ip->hops <= 1)
		return LEFT;
	OPAQUE(slot);
	mac_t to = bank->macs[slot % SERVERS_MAX];
	if (!to)
		return LEFT;
	if (!has_lease())
		return CLOSED;
	__u8 hops = ip->hops - 1;
	__u32 hops_at = ip->is_v6 ? offsetof(struct ipv6_header, hops) : offsetof(struct ipv4_header, hops);
	__u32 checksum_at = offsetof(struct ipv4_header, checksum);
	if (!ip->is_v6 && bpf_l3_csum_replace(frame->skb, frame->network + checksum_at, ip->hops, hops, 2))
		return MALFORMED;
	if (bpf_skb_store_bytes(frame->skb, frame->network + hops_at, &hops, 1, 0))
		return MALFORMED;
	return address_to(frame->skb, to) ? FORWARDED : MALFORMED;
}

INLINE bool is_taken(enum verdict verdict)
{
	return verdict == TAKEN || verdict == KEPT || verdict == EARLY_FRAGMENT;
}

INLINE enum verdict on_frame(const struct frame *frame)
{
	struct ip ip;
	struct discovery message;
	if (frame->ether_type == ETHER_ARP)
		return on_arp(frame);
	if (frame->ether_type == ETHER_SELF_TEST)
		return on_self_test(frame);
	if (!parse_ip(frame, frame->network, &ip))
		return NOT_OURS;
	if (asks_for_farm(frame, &ip, &message))
		return on_solicitation(frame, &ip, &message);
	int index = address_index(ip.destination, ip.is_v6);
	if (index < 0)
		return NOT_OURS;
	if (!is_sent_here(frame))
		return MISADDRESSED;
	if (!find_payload(frame, &ip))
		return MALFORMED;
	struct outcome outcome = judge_packet(frame, &ip, index);
	if (settings.is_directed && outcome.verdict == FORWARDED)
		return forward(frame, &ip, outcome.slot);
	// The lease comes last, because the clock costs as much as all the rest and most packets are left.
	return is_taken(outcome.verdict) && !has_lease() ? CLOSED : outcome.verdict;
}

// The short way, for nearly all traffic: finds the bucket of a whole TCP or UDP packet with a rule. It reads no pages, so it
// needs no helper for that and the headers stay in registers.
INLINE bool bucket_of_plain_packet(void *data, void *end, union bucket *bucket)
{
	struct frame frame = { .data = data, .end = end };
	struct ip ip;
	struct flow flow;
	if (!parse_ethernet(&frame) || frame.to != advertised_mac() || !parse_ip(&frame, frame.network, &ip))
		return false;
	if (!ip.is_valid || ip.piece != WHOLE || !has_ports(ip.protocol) || !parse_transport(&frame, &ip, &flow))
		return false;
	int index = address_index(ip.destination, ip.is_v6);
	return index >= 0 && bucket_of_flow(&ip, index, &flow, bucket);
}

INLINE enum verdict on_skb(struct __sk_buff *skb)
{
	struct frame frame;
	union bucket bucket;
	if (bucket_of_plain_packet((void *)(long)skb->data, (void *)(long)skb->data_end, &bucket)) {
		if (bucket.flags & SETTLED)
			return has_lease() ? TAKEN : CLOSED;
		if (!bucket.flags && !settings.is_directed)
			return LEFT;
	}
	return parse_skb(skb, &frame) ? on_frame(&frame) : NOT_OURS;
}

SEC("classifier")
int farm_ingress(struct __sk_buff *skb)
{
	enum verdict verdict = on_skb(skb);
	if (verdict == NOT_OURS)
		return TC_CONTINUE;
	count(verdict);
	if (is_taken(verdict)) {
		// Without this the stack drops a frame for the virtual MAC: no filter, no acceptance.
		bpf_skb_change_type(skb, PACKET_HOST);
		return TC_CONTINUE;
	}
	return verdict == ANSWERED || verdict == FORWARDED ? bpf_redirect(skb->ifindex, 0) : TC_DROP;
}

// Flooded delivery only. Whatever is not a plain TCP or UDP packet of another server goes on to `farm_ingress`.
SEC("xdp.frags")
int farm_early(struct xdp_md *context)
{
	union bucket bucket;
	if (!bucket_of_plain_packet((void *)(long)context->data, (void *)(long)context->data_end, &bucket) || bucket.flags)
		return XDP_PASS;
	count(LEFT);
	return XDP_DROP;
}

INLINE bool may_leave(const struct frame *frame)
{
	struct arp arp ALIGNED;
	struct ip ip;
	if (frame->ether_type == ETHER_ARP) {
		if (!LOAD(frame, frame->network, arp) || address_index(mapped(arp.sender), false) < 0)
			return true;
		mac_t claimed = 0;
		__builtin_memcpy(&claimed, arp.sender_mac, 6);
		return claimed == advertised_mac() && has_lease();
	}
	return !parse_ip(frame, frame->network, &ip) || address_index(ip.source, ip.is_v6) < 0 || has_lease();
}

// One frame from the virtual MAC would end the flooding, and one ARP packet with the real MAC would tie a neighbour to this
// server. Without a lease the server sends nothing from the farm's addresses.
SEC("classifier")
int farm_egress(struct __sk_buff *skb)
{
	struct frame frame = {};
	bool is_parsed = parse_skb(skb, &frame);
	if (frame.from != settings.virtual_mac && (!is_parsed || may_leave(&frame)))
		return TC_CONTINUE;
	count(GUARDED);
	return TC_DROP;
}

// Never attached. It shows the daemon the kernel's clock, which differs from its own in a time namespace.
SEC("classifier")
int farm_clock(struct __sk_buff *skb)
{
	volatile struct shared *state = shared();
	if (state)
		state->clock_ns = bpf_ktime_get_boot_ns();
	return TC_CONTINUE;
}

char program_license[] SEC("license") = "MIT OR Apache-2.0";
