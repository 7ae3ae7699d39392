// What the programs share with user space. `src/kernel/layout.rs` and `src/counters.rs` say the same in Rust.
#pragma once

#include <stdbool.h>
#include <linux/bpf.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define BUCKETS 1024
#define SERVERS_MAX 16
#define GROUPS_MAX 8
#define ADDRESSES_MAX 16
#define RULES_MAX 64
// When more datagrams are in pieces at one time, the oldest is forgotten.
#define DATAGRAMS_MAX 8192

#define INLINE static __always_inline
#define ALIGNED __attribute__((aligned(8)))

// The six bytes as they lie in memory, with two zeros after them.
typedef __u64 mac_t;

// An IPv6 address or a mapped IPv4 address, as it lies in memory.
struct address {
	__u64 front, back;
};

enum spread { ON_ADDR, ON_PORT, ON_IP_ID };

// A rule applies when `(address index << 24 | protocol << 16 | port) & mask == value`.
struct rule {
	__u32 mask, value;
	__u32 group, spread;
};

// Fixed before the programs are loaded, so the verifier removes the code that this farm does not need.
const volatile struct settings {
	__u64 key[2];
	mac_t own_mac, virtual_mac;
	__u32 is_directed, address_count, rule_count;
	__u32 v6_addresses; // one bit for each of `addresses`
	struct address addresses[ADDRESSES_MAX];
	struct rule rules[RULES_MAX];
} settings = {};

#define OWN 1       // new connections are this server's
#define SETTLED 2   // own, and no other server holds connections
#define STRAGGLER 4 // not own, but this server may hold connections

// A slot of `SERVERS_MAX` or more means nobody. The stragglers are neither this server nor the owner.
union bucket {
	struct {
		__u8 flags, owner;
		__u8 first_straggler;
		__u8 next_straggler; // the first one above this server's slot
	};
	__u32 word;
};

struct bank {
	mac_t macs[SERVERS_MAX];
	__u32 buckets[GROUPS_MAX][BUCKETS];
};

// Mapped into the daemon, which changes it by plain stores.
struct shared {
	__u64 lease_until_ns, clock_ns, active_bank;
	struct bank banks[2];
};

enum verdict {
	TAKEN,
	KEPT,
	EARLY_FRAGMENT,
	ANSWERED,
	FORWARDED,
	LEFT,
	CLOSED,
	NO_RULE,
	MISADDRESSED,
	MALFORMED,
	GUARDED,
	VERDICTS,
	NOT_OURS = VERDICTS, // not counted
};

struct outcome {
	__u32 verdict;
	__u32 slot; // for FORWARDED
};

struct datagram {
	struct address source;
	__u32 id;
	__u16 address_index, protocol;
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(map_flags, BPF_F_MMAPABLE);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct shared);
} farm_shared SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, VERDICTS);
	__type(key, __u32);
	__type(value, __u64);
} farm_counters SEC(".maps");

// What became of the first fragment of a datagram. The others follow it, because they have no ports.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, DATAGRAMS_MAX);
	__type(key, struct datagram);
	__type(value, struct outcome);
} farm_datagrams SEC(".maps");

INLINE volatile struct shared *shared(void)
{
	__u32 only = 0;
	return bpf_map_lookup_elem(&farm_shared, &only);
}

INLINE volatile struct bank *active_bank(void)
{
	volatile struct shared *state = shared();
	return state ? &state->banks[state->active_bank & 1] : 0;
}

INLINE bool has_lease(void)
{
	volatile struct shared *state = shared();
	return state && bpf_ktime_get_boot_ns() < state->lease_until_ns;
}

INLINE void count(__u32 verdict)
{
	__u64 *counter = bpf_map_lookup_elem(&farm_counters, &verdict);
	if (counter)
		*counter += 1;
}
