use crate::primary::resync::core::*;

const BLOCK_BYTES: u64 = 128 << 10;

/// Directories and files, with their sizes, in one directory.
type Listing = (Vec<FileId>, Vec<(FileId, u64)>);

/// Carries out a plan against a secondary that differs in some blocks and answers after `lag` steps.
struct Run {
    plan: Plan,
    /// Content of the tree: directories with their directories and files.
    tree: HashMap<FileId, Listing>,
    differing: HashSet<(FileId, u64)>,
    lag: usize,
    seq: u64,
    answers: VecDeque<(u64, Option<BlockRange>)>,
    over: Vec<FileId>,
    listed: Vec<FileId>,
    compared: Vec<BlockRange>,
    sent: Vec<BlockRange>,
}

impl Run {
    fn new(lag: usize) -> Run {
        let mut plan = Plan::new(BLOCK_BYTES);
        plan.on_directory(FileId::ROOT);
        Run {
            plan,
            tree: HashMap::new(),
            differing: HashSet::new(),
            lag,
            seq: 0,
            answers: VecDeque::new(),
            over: vec![],
            listed: vec![],
            compared: vec![],
            sent: vec![],
        }
    }

    fn answer_one(&mut self) -> bool {
        let Some((seq, needed)) = self.answers.pop_front() else {
            return false;
        };
        if let Some(block) = needed {
            self.plan.on_needed(block.file, block.offset);
        }
        self.plan.on_acknowledged(seq);
        true
    }

    fn finish(&mut self) {
        for _ in 0..1_000_000 {
            assert!(self.plan.digests_out <= DIGESTS_OUT_MAX);
            assert!(self.plan.content_out < CONTENT_OUT_BYTES_MAX + BLOCK_BYTES);
            self.over.extend(self.plan.take_over());
            match self.plan.next() {
                ResyncStep::List(directory) => {
                    self.listed.push(directory);
                    let (directories, files) =
                        self.tree.get(&directory).cloned().unwrap_or_default();
                    directories
                        .into_iter()
                        .for_each(|directory| self.plan.on_directory(directory));
                    files
                        .into_iter()
                        .for_each(|(file, size)| self.plan.add_file(file, Some(0..size)));
                    self.plan.on_listed(directory);
                }
                ResyncStep::Compare(block) => {
                    self.compared.push(block);
                    self.seq += 1;
                    self.plan.on_compared(block, self.seq);
                    let is_differing = self.differing.contains(&(block.file, block.offset));
                    self.answers
                        .push_back((self.seq, is_differing.then_some(block)));
                }
                ResyncStep::Send(block) => {
                    self.sent.push(block);
                    self.seq += 1;
                    self.plan.on_sent(block, Some((self.seq, block.length)));
                    self.answers.push_back((self.seq, None));
                }
                ResyncStep::Wait => {
                    assert!(
                        self.answer_one(),
                        "waits for nothing: {:?}",
                        self.plan.bytes()
                    )
                }
                ResyncStep::Finish => return,
            }
            while self.answers.len() > self.lag {
                self.answer_one();
            }
        }
        panic!("does not end: {:?}", self.plan.bytes());
    }
}

#[test]
fn everything_is_listed_and_compared_once_and_what_differs_is_sent() {
    for lag in [0, 1, 7, 1000] {
        let mut run = Run::new(lag);
        let file = |n: u64| (FileId(100 + n), n * 50_000);
        run.tree.insert(
            FileId::ROOT,
            (vec![FileId(2), FileId(3)], (1..20).map(file).collect()),
        );
        run.tree.insert(
            FileId(3),
            (
                vec![],
                vec![(FileId(200), 64 * BLOCK_BYTES), (FileId(201), 1)],
            ),
        );
        run.differing = (0..64)
            .filter(|n| n % 3 == 0)
            .map(|n| (FileId(200), n * BLOCK_BYTES))
            .collect();
        run.differing.insert((FileId(201), 0));
        run.finish();
        assert_eq!(run.listed.len(), 3);
        let total: u64 = (1..20).map(|n| n * 50_000).sum::<u64>() + 64 * BLOCK_BYTES + 1;
        // Only the first piece of each block differs.
        let sent = 22 * u64::from(PIECE_BYTES) + 1;
        assert_eq!(
            run.plan.bytes(),
            Bytes {
                total,
                done: total,
                sent
            },
            "lag {lag}"
        );
        assert_eq!(
            run.compared
                .iter()
                .map(|block| u64::from(block.length))
                .sum::<u64>(),
            total + 22 * BLOCK_BYTES
        );
        assert_eq!(run.sent.len(), 23);
        // Everything that was held is given back, once.
        run.over.sort();
        let all: Vec<_> = [1, 2, 3]
            .into_iter()
            .chain(101..120)
            .chain(200..202)
            .map(FileId)
            .collect();
        assert_eq!(run.over, all, "lag {lag}");
    }
}

/// Goal: few digests while everything differs, and few bytes in vain behind that. Method: the first part of a file differs in every
/// piece, and the rest in none, or in one of each block. The next file is equal.
#[test]
fn blocks_are_sent_unasked_only_while_everything_differs() {
    const PART: u64 = 256 << 20;
    for (lag, is_scattered) in [(0, false), (7, true), (1000, false), (1000, true)] {
        let mut run = Run::new(lag);
        let (file, equal) = (FileId(5), FileId(6));
        let files = vec![(file, 2 * PART), (equal, PART)];
        run.tree.insert(FileId::ROOT, (vec![], files));
        let scattered = (PART..2 * PART).step_by(BLOCK_BYTES as usize);
        let offsets = (0..PART)
            .step_by(PIECE_BYTES as usize)
            .chain(scattered.filter(|_| is_scattered));
        run.differing = offsets.map(|offset| (file, offset)).collect();
        run.finish();
        let pieces_of = |block: &BlockRange| {
            let (file, end) = (block.file, block.offset + u64::from(block.length));
            let offsets = (block.offset..end).step_by(PIECE_BYTES as usize);
            offsets.map(move |offset| (file, offset))
        };
        let sent: HashSet<_> = run.sent.iter().flat_map(pieces_of).collect();
        assert!(sent.is_superset(&run.differing), "lag {lag}");
        assert!(sent.iter().all(|(of, _)| *of == file), "lag {lag}");
        let bytes = run.plan.bytes();
        assert_eq!((bytes.total, bytes.done), (3 * PART, 3 * PART));
        let differing = run.differing.len() as u64 * u64::from(PIECE_BYTES);
        assert!(
            bytes.sent < differing + DIFFERING_BYTES_MIN,
            "lag {lag}: {bytes:?}"
        );
        let early = |block: &&BlockRange| block.file == file && block.offset < PART;
        let compared = run.compared.iter().filter(early);
        let compared: u64 = compared.map(|block| u64::from(block.length)).sum();
        assert!(compared < PART / 2, "lag {lag}: {compared}");
        run.over.sort();
        assert_eq!(run.over, [FileId::ROOT, file, equal]);
    }
}

#[test]
fn runs_that_differ_say_nothing_of_the_next_one() {
    const RUNS: u64 = 10_000;
    let mut plan = Plan::new(BLOCK_BYTES);
    plan.add_file(FileId(5), (0..RUNS).map(|at| at * 8192..at * 8192 + 4096));
    let mut compared = 0;
    for seq in 1..=2 * RUNS {
        match plan.next() {
            ResyncStep::Compare(block) => {
                compared += 1;
                plan.on_compared(block, seq);
                plan.on_needed(block.file, block.offset);
            }
            ResyncStep::Send(block) => plan.on_sent(block, Some((seq, block.length))),
            step => panic!("{step:?} after {compared} digests"),
        }
        plan.on_acknowledged(seq);
    }
    assert_eq!((compared, plan.next()), (RUNS, ResyncStep::Finish));
}

#[test]
fn a_file_that_vanishes_counts_as_done() {
    let mut plan = Plan::new(BLOCK_BYTES);
    plan.credit = 0;
    plan.add_file(FileId(5), Some(0..3 * BLOCK_BYTES));
    let ResyncStep::Compare(first) = plan.next() else {
        panic!("nothing to compare")
    };
    plan.on_compared(first, 1);
    let ResyncStep::Compare(second) = plan.next() else {
        panic!("nothing to compare")
    };
    plan.on_file_ended(second);
    assert_eq!(plan.next(), ResyncStep::Wait);
    plan.on_needed(first.file, first.offset);
    assert_eq!(plan.next(), ResyncStep::Wait);
    plan.on_acknowledged(1);
    assert_eq!(plan.next(), ResyncStep::Send(first));
    plan.on_sent(first, None);
    assert_eq!(plan.next(), ResyncStep::Finish);
    assert_eq!(plan.take_over(), [FileId(5)]);
    assert_eq!(
        plan.bytes(),
        Bytes {
            total: 3 * BLOCK_BYTES,
            done: 3 * BLOCK_BYTES,
            sent: 0
        }
    );
}

#[test]
fn answers_nobody_asked_for_change_nothing() {
    let mut plan = Plan::new(BLOCK_BYTES);
    plan.on_acknowledged(77);
    plan.on_needed(FileId(9), 0);
    assert_eq!(plan.next(), ResyncStep::Finish);
}

#[test]
fn listing_waits_while_too_many_files_are_held() {
    let mut plan = Plan::new(BLOCK_BYTES);
    plan.on_directory(FileId(2));
    for n in 0..FILES_HELD_MAX as u64 {
        plan.add_file(FileId(10 + n), Some(0..1));
    }
    let ResyncStep::Compare(block) = plan.next() else {
        panic!("lists with every place taken")
    };
    plan.on_compared(block, 1);
    plan.on_acknowledged(1);
    assert_eq!(plan.next(), ResyncStep::List(FileId(2)));
}

impl Plan {
    fn add_file(&mut self, file: FileId, ranges: impl IntoIterator<Item = Range<u64>>) {
        let ranges = Vec::from_iter(ranges);
        let bytes = ranges.iter().map(|range| range.end - range.start).sum();
        self.on_file(file, bytes, Box::new(ranges.into_iter()));
    }
}
