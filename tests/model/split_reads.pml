/*
 * Atomic reads of several keys, such as MGET.
 *
 * Partition 0 has the keys A and B, and partition 1 has the key C. A distributed transaction changes A and C, and the bounds
 * below add other transactions. The value of a key is the set of the transactions that have changed it, so a deletion is a change
 * like any other.
 *
 * A read of two or three keys sends one part to each partition. A replica reads the keys of a part at one moment, unless a
 * prepared transaction locks one of them. It reports the age of their newest stamp, and the reader accepts the part if that age
 * exceeds the time since the start of the read. On the reader's own node, the stamp must precede the start. The reader repeats a
 * rejected read any number of times.
 *
 * A replica stamps the keys of each COMMIT that it applies, and its whole partition when it begins to serve reads. It may drop a
 * stamp at any time, which covers tables of every size. The clocks have different offsets but the same rate, and any number of
 * steps fit into one tick.
 *
 * `reads.pml` shows that no record is committed without a replica that may still answer reads. In this model, a replica therefore
 * stops answering at the moment when it is deposed or removed. The model omits aborts, and the read that takes locks.
 *
 * Properties:
 *   `is_atomic`  An accepted read does not show a transaction at one key and miss it at another.
 *   `is_fresh`   An accepted read shows every transaction that was acknowledged before the read began.
 */

/* The number of failovers, removed followers and snapshots. */
#ifndef FAULTS
#define FAULTS 0
#endif
/* If 1, a transaction within partition 0 changes A and B. */
#ifndef LOCAL
#define LOCAL 0
#endif
/* If 1, a second distributed transaction changes B and C. */
#ifndef SECOND
#define SECOND 0
#endif
/* If 1, the cluster begins as a single node, where an MSET changes A and C in one step. A snapshot adds a second node. */
#ifndef SINGLE
#define SINGLE 0
#endif
/* How often the clocks advance. */
#ifndef TICKS
#define TICKS 2
#endif
/* The highest age that a part reports, and the longest duration of an accepted read. */
#ifndef HORIZON
#define HORIZON 1
#endif

/* BROKEN replaces one rule. */
#ifndef BROKEN
#define BROKEN 0
#endif
#define FOLLOWER_NEVER_STAMPS 1   /* A follower applies a COMMIT without stamps. */
#define FOLLOWER_IGNORES_LOCKS 2  /* A follower reads keys that a prepared entry locks. */
#define FOLLOWER_BEGINS_BARE 3    /* A follower begins to serve reads without a stamp. */
#define PRIMARY_BEGINS_BARE 4     /* A new primary begins to serve reads without a stamp. */
#define STAMP_BY_ROLE 5           /* A follower that already serves reads installs a snapshot without a new stamp. */
#define DROP_FORGETS 6            /* A dropped stamp leaves the floor unchanged. */
#define DROP_LOWERS_FLOOR 7       /* A dropped stamp also replaces a later floor. */
#define CACHED_STAMP 8            /* A stamp has the time of the previous tick. */
#define CACHED_ARRIVAL 9          /* The reader takes the previous tick as the time of a reply. */
#define ACCEPT_TIE 10             /* The reader accepts an age that equals the time since the start. */
#define COMPARE_CLOCKS 11         /* The reader compares the stamp of another node with its own start. */
#define NO_HORIZON 12             /* The reader accepts a read that has lasted longer than the horizon. */
#define PART_PER_KEY 13           /* The reader sends one part for each key. */
#define REPEAT_ONE_PART 14        /* The reader only repeats the rejected part, with a new start. */
#define TIME_BEFORE_LANE 15       /* The MSET reads the clock before it takes its last lane. */
#define ONE_STEP_REPLICATED 16    /* The MSET also writes in one step if a partition has a follower. */

/* Keys and transactions are bits. */
#define A 1
#define B 2
#define C 4
#define FIRST_TX 1
#define SECOND_TX 2
#define LOCAL_TX 4
#define MSET 8

#define when(condition, value) ((condition) -> (value) : 0)
#define max(x, y) ((x) > (y) -> (x) : (y))
#define keys_of(set) (when((set) & (FIRST_TX | MSET), A | C) | when((set) & SECOND_TX, B | C) | when((set) & LOCAL_TX, A | B))
#define writers_of(keys) (when((keys) & (A | C), FIRST_TX | MSET) | when((keys) & (B | C), SECOND_TX) | when((keys) & (A | B), LOCAL_TX))
#define keys_in(p) ((p) == 0 -> A | B : C)

/* The node of the reader. In a cluster of two nodes, it begins as the primary of partition 0 and the follower of partition 1. */
#define READER 0

/* The replicas are numbered by partition and role. */
#define primary(p) (2 * (p))
#define follower(p) (2 * (p) + 1)

/* The states of a follower. */
#define ABSENT 0
#define IN_SYNC 1
#define SERVING 2

/* The kinds of records. */
#define PREPARE 0
#define COMMIT 1
#define WRITE 2

/* The states of a part. */
#define DONE 0
#define SENT 1
#define READ 2

/* A part reports this if its stamps are beyond the horizon, or pass the direct comparison. If they fail that comparison, it reports 0. */
#define NO_AGE 255

byte now, faults;

/* The replicas. A stamp of 0 is older than the horizon. */
byte node[4], prepared[4], applied[4], floor[4], stamps[4 * 3];
/* The follower of each partition, and the records that it lacks. */
byte role[2];
chan unreplicated[2] = [5] of { byte, byte };
/* The distributed transactions whose decision is acknowledged. */
byte decided;

/* The MSET holds the lanes of the partitions below `lanes`. */
byte lanes, mset_time;

/* The read. It has no keys while it is not running. A part has the number of its first key. */
byte wanted, start, expected, shown, missed;
byte state[3], values[3], age[3];

byte p, i, k, kind, tx, newest;
bool is_atomic = true, is_fresh = true;

#define clock(n) (now + ((n) == READER -> 20 : 10))
#define stamp_time(r) (clock(node[r]) - (BROKEN == CACHED_STAMP && now > 0))
#define stamp(r, k) stamps[3 * (r) + (k)]
#define is_free(p) (lanes <= (p))
#define is_locked(r, keys) ((keys_of(prepared[r]) & (keys)) != 0)
/* The records of this replica are the committed ones. */
#define slowest(p) (role[p] == ABSENT -> primary(p) : follower(p))
#define acknowledged (decided | (applied[slowest(0)] & (LOCAL_TX | MSET)))
#define partition_of(i) ((i) / 2)
#define keys_of_part(i) (wanted & (BROKEN == PART_PER_KEY -> 1 << (i) : when((i) != 1, keys_in(partition_of(i)))))
#define is_committed(i) ((values[i] & ~applied[slowest(partition_of(i))]) == 0)
#define elapsed (clock(READER) - start)
#define waited (elapsed - (BROKEN == CACHED_ARRIVAL && elapsed > 0))
#define may_write_at_once (node[primary(0)] == node[primary(1)] && \
  ((role[0] == ABSENT && role[1] == ABSENT) || BROKEN == ONE_STEP_REPLICATED))

inline apply(r) {
  if
  :: kind == PREPARE -> prepared[r] = prepared[r] | tx
  :: else -> prepared[r] = prepared[r] & ~tx; applied[r] = applied[r] | tx
  fi;
  for (k : 0 .. 2) {
    if
    :: kind == COMMIT && (keys_of(tx) & keys_in(p) & (1 << k)) && (r == primary(p) || BROKEN != FOLLOWER_NEVER_STAMPS) ->
      stamp(r, k) = stamp_time(r)
    :: else
    fi
  }
}

inline append(new_kind, new_tx) {
  kind = new_kind;
  tx = new_tx;
  apply(primary(p));
  if
  :: role[p] != ABSENT -> unreplicated[p] ! kind, tx
  :: else
  fi
}

inline discard_unreplicated() {
  do
  :: unreplicated[p] ? _, _
  :: empty(unreplicated[p]) -> break
  od
}

inline remove_follower() {
  discard_unreplicated();
  role[p] = ABSENT;
  prepared[follower(p)] = 0;
  applied[follower(p)] = 0;
  floor[follower(p)] = 0;
  for (k : 0 .. 2) {
    stamp(follower(p), k) = 0
  }
}

inline promote() {
  node[primary(p)] = node[follower(p)];
  node[follower(p)] = 1 - node[primary(p)];
  prepared[primary(p)] = prepared[follower(p)];
  applied[primary(p)] = applied[follower(p)];
  floor[primary(p)] = (BROKEN == PRIMARY_BEGINS_BARE -> floor[follower(p)] : stamp_time(primary(p)));
  for (k : 0 .. 2) {
    stamp(primary(p), k) = stamp(follower(p), k)
  }
  remove_follower();
  /* A reply with lost values never leaves, so the reader sends its part again. */
  for (k : 0 .. 2) {
    if
    :: state[k] == READ && !is_committed(k) -> state[k] = SENT; values[k] = 0; age[k] = 0
    :: else
    fi
  }
}

inline install_snapshot() {
  discard_unreplicated();
  prepared[follower(p)] = prepared[primary(p)];
  applied[follower(p)] = applied[primary(p)];
  role[p] = (BROKEN == STAMP_BY_ROLE && role[p] == SERVING -> SERVING : IN_SYNC)
}

inline drop_stamp(r) {
  if
  :: BROKEN == DROP_FORGETS
  :: BROKEN == DROP_LOWERS_FLOOR -> floor[r] = stamp(r, i)
  :: else -> floor[r] = max(floor[r], stamp(r, i))
  fi;
  stamp(r, i) = 0
}

inline read_part(r) {
  newest = floor[r];
  for (k : 0 .. 2) {
    newest = max(newest, when(keys_of_part(i) & (1 << k), stamp(r, k)))
  }
  if
  :: node[r] == READER || BROKEN == COMPARE_CLOCKS -> age[i] = when(newest < start, NO_AGE)
  :: else -> age[i] = (clock(node[r]) - newest > HORIZON -> NO_AGE : clock(node[r]) - newest)
  fi;
  values[i] = applied[r] & writers_of(keys_of_part(i));
  state[i] = READ
}

inline end_read() {
  wanted = 0; start = 0; expected = 0; shown = 0; missed = 0;
  for (k : 0 .. 2) {
    state[k] = DONE; values[k] = 0; age[k] = 0
  }
}

inline receive_reply() {
  if
  :: (age[i] > waited || (BROKEN == ACCEPT_TIE && age[i] == waited)) && (waited <= HORIZON || BROKEN == NO_HORIZON) ->
    shown = shown | values[i];
    missed = missed | (writers_of(keys_of_part(i)) & ~values[i]);
    state[i] = DONE
  :: else ->
    if
    :: BROKEN == REPEAT_ONE_PART -> state[i] = SENT; start = clock(READER)
    :: else -> end_read()
    fi
  fi;
  values[i] = 0;
  age[i] = 0;
  if
  :: state[0] == DONE && state[1] == DONE && state[2] == DONE ->
    is_atomic = (shown & missed) == 0;
    is_fresh = (expected & missed) == 0;
    assert(is_atomic);
    assert(is_fresh);
    end_read()
  :: else
  fi
}

/* The steps of partition `p`. */
inline step_partition() {
  if
  /* A transaction prepares, commits, or is decided once both of its PREPAREs are committed. */
  :: if
    :: tx = FIRST_TX
    :: SECOND -> tx = SECOND_TX
    fi;
    if
    :: !(decided & tx) && !is_locked(primary(p), keys_of(tx) & keys_in(p)) -> append(PREPARE, tx)
    :: decided & prepared[primary(p)] & tx -> append(COMMIT, tx)
    :: p == 0 && (prepared[slowest(0)] & prepared[slowest(1)] & tx) -> decided = decided | tx
    :: else
    fi
  :: LOCAL && p == 0 && !(applied[primary(p)] & LOCAL_TX) && !is_locked(primary(p), A | B) -> append(WRITE, LOCAL_TX)

  :: nempty(unreplicated[p]) -> unreplicated[p] ? kind, tx; apply(follower(p))
  :: role[p] == IN_SYNC ->
    role[p] = SERVING;
    floor[follower(p)] = (BROKEN == FOLLOWER_BEGINS_BARE -> floor[follower(p)] : stamp_time(follower(p)))
  :: faults < FAULTS ->
    faults++;
    if
    :: role[p] != ABSENT -> promote()
    :: role[p] != ABSENT -> remove_follower()
    :: install_snapshot()
    fi

  /* A replica drops the stamp of key `i`, or reads part `i`. */
  :: if
    :: p == 0 -> i = 0
    :: p == 0 -> i = 1
    :: p == 1 -> i = 2
    fi;
    if
    :: stamp(primary(p), i) != 0 -> drop_stamp(primary(p))
    :: stamp(follower(p), i) != 0 -> drop_stamp(follower(p))
    :: state[i] == SENT && !is_locked(primary(p), keys_of_part(i)) -> read_part(primary(p))
    :: state[i] == SENT && role[p] == SERVING && (!is_locked(follower(p), keys_of_part(i)) || BROKEN == FOLLOWER_IGNORES_LOCKS) ->
      read_part(follower(p))
    :: else
    fi
  fi
}

active proctype cluster() {
  atomic {
    node[primary(1)] = !SINGLE;
    for (p : 0 .. 1) {
      node[follower(p)] = 1 - node[primary(p)];
      role[p] = (SINGLE -> ABSENT : SERVING)
    }
    p = 0
  }
  do
  :: atomic {
      if
      :: now < TICKS -> now++
      :: if
        :: is_free(0) -> p = 0
        :: is_free(1) -> p = 1
        fi;
        step_partition()

      /* The MSET takes the lanes and reads the clock. It then writes, unless it finds a lock or a follower. */
      :: SINGLE && !(applied[primary(0)] & MSET) && lanes < 2 -> lanes++
      :: lanes == 2 - (BROKEN == TIME_BEFORE_LANE) && mset_time == 0 -> mset_time = stamp_time(primary(0))
      :: lanes == 2 && mset_time != 0 ->
        if
        :: may_write_at_once && !is_locked(primary(0), A) && !is_locked(primary(1), C) ->
          for (p : 0 .. 1) {
            append(WRITE, MSET);
            floor[primary(p)] = mset_time
          }
        :: else
        fi;
        lanes = 0;
        mset_time = 0

      /* The read begins, and its replies arrive. */
      :: wanted == 0 ->
        if
        :: wanted = A | C
        :: LOCAL || SECOND -> wanted = A | B | C
        :: SECOND -> wanted = B | C
        fi;
        start = clock(READER);
        expected = acknowledged;
        for (k : 0 .. 2) {
          state[k] = (keys_of_part(k) != 0 -> SENT : DONE)
        }
      :: select(i : 0 .. 2);
        if
        :: state[i] == READ && is_committed(i) -> receive_reply()
        :: else
        fi
      fi;
      p = 0; i = 0; k = 0; kind = 0; tx = 0; newest = 0
    }
  od
}
