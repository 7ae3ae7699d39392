"""Runs in the mount. The argument is the path of `file` below it."""

import mmap
import os
import random
import subprocess
import sys
import time

BLOCK, MIB = 8192, 1 << 20
random.seed(1)
model = bytearray(random.randbytes(32 * MIB + 100))
buffered = os.open("file", os.O_RDWR | os.O_CREAT)
direct = os.open("file", os.O_RDWR | os.O_DIRECT)
aligned = mmap.mmap(-1, BLOCK)


def cached_below():
    return int(subprocess.check_output(["fincore", "-bno", "RES", sys.argv[1]]))


def read_directly(offset):
    return aligned[:os.preadv(direct, [aligned], offset)]


def forget():
    os.posix_fadvise(buffered, 0, 0, os.POSIX_FADV_DONTNEED)


assert os.write(buffered, model) == len(model)
os.fsync(buffered)
deadline = time.monotonic() + 20
while cached_below() > MIB:
    assert time.monotonic() < deadline, "synced pages stay cached below the mount"

forget()
os.posix_fadvise(buffered, 0, 0, os.POSIX_FADV_RANDOM)
for offset in random.sample(range(MIB, 32 * MIB, BLOCK), 1000):
    assert os.pread(buffered, BLOCK, offset) == read_directly(offset) == model[offset:offset + BLOCK]
assert cached_below() <= MIB, "read pages are cached below the mount"
assert read_directly(32 * MIB) == model[32 * MIB:]

mapping = mmap.mmap(buffered, len(model))
for step in range(1000):
    offset, data = random.randrange(2 * MIB, 3 * MIB, BLOCK), random.randbytes(BLOCK)
    # A partial write ends the direct reads for the page cache, so those come last.
    kind = random.choice(["buffered", "direct", "mapped"] + ["partial"] * (step > 700))
    if kind == "direct":
        aligned[:] = data
        os.pwritev(direct, [aligned], offset)
    elif kind == "mapped":
        mapping[offset:offset + BLOCK] = data
    else:
        data = data[:700] if kind == "partial" else data
        os.pwrite(buffered, data, offset)
    model[offset:offset + len(data)] = data
    if random.random() < 0.5:
        mapping.madvise(mmap.MADV_DONTNEED)
        forget()
    readers = [read_directly, lambda at: os.pread(buffered, BLOCK, at), lambda at: mapping[at:at + BLOCK]]
    for read in random.sample(readers, 3):
        assert read(offset) == model[offset:offset + BLOCK], (step, kind)
