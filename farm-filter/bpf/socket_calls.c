// Notes which control group connects to which socket file. See `src/socket_calls.rs`.

#include <linux/bpf.h>
#include <bpf/bpf_helpers.h>

// Between two readings. A call that does not fit is noted when it is repeated.
#define CALLS_MAX 1024
// The layout of `struct sockaddr_un`.
#define PATH_OFFSET 2
#define PATH_BYTES_MAX 108

struct call {
	__u64 control_group;
	// With a terminator, and padded to a multiple of 8.
	char path[PATH_BYTES_MAX + 4];
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, CALLS_MAX);
	__type(key, struct call);
	__type(value, __u8);
} calls SEC(".maps");

// The arguments are the socket, the address and its length.
SEC("fentry/unix_stream_connect")
int note_call(__u64 *arguments)
{
	struct call call = { bpf_get_current_cgroup_id() };
	__u64 path_bytes = (__u32)arguments[2] - PATH_OFFSET;
	__u8 present = 1;

	// Keeps the compiler from checking one copy of the length and using another, which the verifier would refuse.
	asm volatile("" : "+r"(path_bytes));
	if (path_bytes > PATH_BYTES_MAX)
		return 0;
	bpf_probe_read_kernel_str(call.path, path_bytes + 1, (char *)arguments[1] + PATH_OFFSET);
	// A lookup takes no lock, unlike a change.
	if (call.path[0] == '/' && !bpf_map_lookup_elem(&calls, &call))
		bpf_map_update_elem(&calls, &call, &present, BPF_ANY);
	return 0;
}

// The kernel lets a program read its memory only under a license that it knows to be compatible with its own, as MIT is.
char program_license[] SEC("license") = "Dual MIT/GPL";
