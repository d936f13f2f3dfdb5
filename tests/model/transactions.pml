/* Distributed transactions between two partitions with one key each. README.md describes the model. */

/* The settings come from the environment of the verifier, so one compilation serves all searches. */
c_decl {
    int setting(char *name) { char *text = getenv(name); return text ? atoi(text) : 0; }
}
byte transactions; /* TRANSACTIONS: 1 or 2. Transaction t increments both keys, and partition t coordinates it. */
byte faults;       /* FAULTS: the total number of failovers, timeouts and lost messages. */
byte writes;       /* WRITES: 1 if a client also increments the key of partition 1. */
byte stalls;       /* STALLS: how often a partition loses the replicas that acknowledgements need. */
byte ranked;       /* RANKED: 1 if transactions have ranks, and 0 if they lock in ascending order. Transaction 0 is the older. */
byte broken;       /* BROKEN: the number of one of the following broken rules. */

#define VOTE_EARLY 1        /* A participant votes before its PREPARE is acknowledged. */
#define COMMIT_EARLY 2      /* COMMIT is sent before the decision is acknowledged. */
#define OUTCOME_UNWRITTEN 3 /* OUTCOME is answered without a write, also for an attempt of an earlier term. */
#define FORGET_DECISION 4   /* The decision is deleted after the first answer to COMMIT. */
#define FORGET_LOCKS 5      /* A new primary does not rebuild the locks. */
#define WAIT_ANYWHERE 6     /* Every participant of a parallel attempt may wait. */
#define QUEUE_COMMIT 7      /* COMMIT waits behind the parked operations. */
#define STALL_REFUSES 8     /* A stalled primary refuses COMMIT and ABORT, like other writes. */
#define OUTCOME_WRITES 9    /* OUTCOME needs a write, also for an attempt of the current term. */
#define NEVER_YIELD 10      /* A waiter never asks a younger holder to give way. */
#define YIELD_DECIDED 11    /* A transaction gives way although it has been decided. */
#define YIELD_TO_ANY 12     /* A waiter also asks older holders to give way. */
#define QUEUE_IN_ARRIVAL 13 /* A PREPARE stays behind a write that waits for a younger transaction. */
#define KEEP_LATE_VOTE 14   /* A vote counts although it was under way when its participant was allowed to release its locks. */

/* Each transaction has two attempts, with the ids 2t and 2t + 1. Without ranks, the second one is sequential. */
#define IDS 4
#define HOME(id) ((id) / 2)
#define BIT(n) (1 << (n))
#define IS_SEQUENTIAL(id) ((id) % 2 && !ranked)

/* The keys of a partition. DATA has a counter of two bits for each transaction and for the single write. */
#define DATA 0
#define PREPARED(id) (1 + (id))
#define DECIDED(id) (1 + IDS + (id))
#define KEYS (1 + 2 * IDS)
#define SINGLE 2
#define COUNT(p, who) ((part[p].acked[DATA] >> 2 * (who)) & 3)

/* Steps and their answers. The log and the queue hold them as 8 * id + step. */
#define PREPARE 1
#define COMMIT 2
#define ABORT 3
#define OUTCOME 4
#define DECIDE 5
#define FORGET 6
#define WRITE 7
#define YES 4
#define NO 5
#define DONE 6
#define YIELD 7
#define WITHDRAWN 0
#define HAS(id, p, message) (net[2 * (id) + (p)] & BIT(message))
#define SEND(id, p, message) net[2 * (id) + (p)] = net[2 * (id) + (p)] | BIT(message)
#define TAKE(id, p, message) net[2 * (id) + (p)] = net[2 * (id) + (p)] & ~BIT(message)

#define LOG_MAX 2
#define QUEUE_MAX 5
#define DELETED 255

typedef Partition {
    byte acked[KEYS];     /* The keys after the acknowledged writes. */
    byte latest[KEYS];    /* The keys after all writes of the primary. */
    byte log[LOG_MAX];    /* The unacknowledged steps, */
    byte stored[LOG_MAX]; /* and the value that each of them stores. */
    byte logged;
    byte queue[QUEUE_MAX];
    byte turn[QUEUE_MAX]; /* The queue is sorted by these numbers. */
    byte parked;
    byte locks;           /* A set of ids. */
    byte rebuilt;         /* The locks whose ranks the primary does not know. */
    byte contested;       /* The locks whose transactions have been asked to give way. */
    bit is_stalled;       /* The partition lacks replicas, so no write is acknowledged. */
    byte begun;           /* The ids of the attempts that the primary has begun in its term. */
    bit remembers;        /* The reply to the client is acknowledged, so a retry does not run. */
    bit has_former;       /* A former primary exists. */
    byte former_knows;    /* The ids that the former primary coordinates. */
    byte former_begun;    /* The ids that the former primary has begun. */
    byte former[KEYS];    /* The writes that only former primaries have; 0 for none. */
    short newer           /* The keys with acknowledged writes since the last failover. */
}
Partition part[2];
#define P part[p]

/* The memory of the coordinator. */
mtype = { unused, voting, restored, deciding, committing, ended, deposed };
mtype phase[IDS] = unused;
byte asked[IDS], answered[IDS], sent[IDS], withdrawn[IDS]; /* Sets of partitions. */
#define KNOWN(id) (phase[id] == voting || phase[id] == restored || phase[id] == deciding || phase[id] == committing)

byte net[2 * IDS]; /* The messages under way between each attempt and each partition. */
bit write_acked, is_calm;
hidden byte i, k, step, who, value, kept;
hidden byte lost[KEYS];

#define CHECK(property, condition) property = (condition); assert(property)
hidden byte atomic_commit, applied_once, keeps_write, releases_locks, releases_when_stalled, oldest_commits;

inline append(entry, content) {
    P.log[P.logged] = entry; P.stored[P.logged] = content; P.logged++
}

/* Removes the first entry of the log into `step`, `who` and `value`. */
inline shift() {
    step = P.log[0] % 8; who = P.log[0] / 8; value = P.stored[0];
    P.log[0] = P.log[1]; P.stored[0] = P.stored[1]; P.log[1] = 0; P.stored[1] = 0; P.logged--
}

/* Collects the writes of that entry in `lost`. */
inline effects() {
    if
    :: step == PREPARE -> lost[PREPARED(who)] = value
    :: step == COMMIT || step == ABORT -> lost[PREPARED(who)] = DELETED
    :: step == DECIDE -> lost[DECIDED(who)] = 1
    :: step == OUTCOME || step == FORGET -> lost[DECIDED(who)] = DELETED
    :: else
    fi;
    if :: (step == COMMIT || step == WRITE) && value -> lost[DATA] = value :: else fi
}
#define VALUE(write) ((write) == DELETED -> 0 : (write))

/* Makes the first entry of the log permanent. */
inline keep() {
    shift();
    for (k : 0 .. KEYS - 1) { lost[k] = 0 }
    effects();
    for (k : 0 .. KEYS - 1) {
        if
        :: lost[k] -> P.acked[k] = VALUE(lost[k]); P.former[k] = 0; P.newer = P.newer | P.has_former << k
        :: else
        fi
    }
    P.remembers = P.remembers || step == DECIDE
}

inline abort(attempt) {
    for (k : 0 .. 1) {
        if :: asked[attempt] & BIT(k) -> SEND(attempt, k, ABORT) :: else fi;
        TAKE(attempt, k, YES); TAKE(attempt, k, NO)
    }
    phase[attempt] = ended; asked[attempt] = 0; answered[attempt] = 0; withdrawn[attempt] = 0
}

inline reply(attempt, message) {
    if
    :: message == DONE && phase[attempt] == committing && (sent[attempt] & BIT(p)) -> SEND(attempt, p, message)
    :: message != DONE && (phase[attempt] == voting || phase[attempt] == deposed) -> SEND(attempt, p, message)
    :: else
    fi
}

/* A PREPARE takes its turn by rank. Any other operation follows the transactions that hold locks or wait for them. */
inline park(entry) {
    if
    :: !ranked -> value = 0
    :: ranked && (entry) % 8 == PREPARE && broken != QUEUE_IN_ARRIVAL -> value = 2 * HOME((entry) / 8)
    :: else -> value = (P.locks & 12 || (P.parked && P.turn[P.parked - 1] > 1) -> 3 : 1)
    fi;
    k = P.parked;
    do :: k && P.turn[k - 1] > value -> P.queue[k] = P.queue[k - 1]; P.turn[k] = P.turn[k - 1]; k-- :: else -> break od;
    P.queue[k] = entry; P.turn[k] = value; P.parked++
}

/* Runs a step that does not have to wait. */
inline execute(what, attempt) {
    if
    :: what == PREPARE ->
        P.latest[PREPARED(attempt)] = P.latest[DATA] + BIT(2 * HOME(attempt));
        P.locks = P.locks | BIT(attempt);
        P.rebuilt = P.rebuilt & ~BIT(attempt); P.contested = P.contested & ~BIT(attempt);
        append(8 * attempt + PREPARE, P.latest[PREPARED(attempt)]);
        if :: broken == VOTE_EARLY -> reply(attempt, YES) :: else fi
    :: what == WRITE ->
        P.latest[DATA] = P.latest[DATA] + BIT(2 * SINGLE); append(WRITE, P.latest[DATA])
    :: else ->
        value = (what == COMMIT -> P.latest[PREPARED(attempt)] : 0);
        P.latest[DATA] = (value -> value : P.latest[DATA]);
        P.latest[PREPARED(attempt)] = 0; P.locks = P.locks & ~BIT(attempt);
        P.rebuilt = P.rebuilt & P.locks; P.contested = P.contested & P.locks;
        append(8 * attempt + what, value)
    fi
}

#define ROOM (P.logged < LOG_MAX)
#define MAY_WRITE (ROOM && !P.is_stalled)
#define MAY_SETTLE (ROOM && (!P.is_stalled || (P.latest[PREPARED(id)] && broken != STALL_REFUSES)))
#define NEEDS_NO_WRITE(begun) (broken == OUTCOME_UNWRITTEN || (((begun) & BIT(id)) && broken != OUTCOME_WRITES))
#define IS_ASKING ((P.locks & BIT(id)) && !HAS(id, p, ABORT))
#define H part[HOME(id)]
#define IS_YOUNGER (P.rebuilt & BIT(id) || 2 * HOME(id) > P.turn[0] || broken == YIELD_TO_ANY)

/* The steps between one attempt and one partition. */
active [2 * IDS] proctype link() {
    byte id = _pid / 2, p = _pid % 2;
end:
    do
    :: d_step { /* Begins an attempt, or a retry of the client. */
        p == HOME(id) && p < transactions && phase[id] == unused && !P.is_stalled &&
            (id % 2 == 0 || (phase[id - 1] != unused && !KNOWN(id - 1) && !P.remembers)) ->
        phase[id] = voting; P.begun = P.begun | BIT(id); asked[id] = (IS_SEQUENTIAL(id) -> 1 : 3); SEND(id, 0, PREPARE);
        if :: !IS_SEQUENTIAL(id) -> SEND(id, 1, PREPARE) :: else fi
    }
    :: d_step { /* A request arrives. */
        (HAS(id, p, PREPARE) && MAY_WRITE) -> TAKE(id, p, PREPARE);
        if
        :: !(P.locks & ~BIT(id)) && !P.parked -> execute(PREPARE, id)
        :: else ->
            if
            :: ranked || id % 2 || p == 1 || broken == WAIT_ANYWHERE -> park(8 * id + PREPARE)
            :: else -> reply(id, NO)
            fi
        fi
    }
    :: d_step {
        (HAS(id, p, COMMIT) && MAY_SETTLE) -> TAKE(id, p, COMMIT);
        if :: broken == QUEUE_COMMIT && P.parked -> park(8 * id + COMMIT) :: else -> execute(COMMIT, id) fi
    }
    :: d_step { (HAS(id, p, ABORT) && MAY_SETTLE) -> TAKE(id, p, ABORT); execute(ABORT, id) }
    :: d_step { /* The coordinator counts a vote. */
        HAS(id, p, YES) -> TAKE(id, p, YES);
        if
        :: withdrawn[id] & BIT(p) -> withdrawn[id] = withdrawn[id] & ~BIT(p); SEND(id, p, PREPARE)
        :: else -> answered[id] = answered[id] | BIT(p)
        fi;
        if :: asked[id] == 1 -> asked[id] = 3; SEND(id, 1, PREPARE) :: else fi
    }
    :: d_step { HAS(id, p, NO) -> abort(id) }
    :: d_step { /* The first waiter asks a younger holder to give way. */
        ranked && P.parked && (P.locks & ~P.contested & BIT(id)) && IS_YOUNGER && broken != NEVER_YIELD ->
        P.contested = P.contested | BIT(id); SEND(id, p, YIELD)
    }
    :: d_step { /* The transaction gives way in this partition alone. */
        HAS(id, p, YIELD) && phase[id] == voting -> TAKE(id, p, YIELD); SEND(id, p, WITHDRAWN);
        if
        :: answered[id] & BIT(p) -> answered[id] = answered[id] & ~BIT(p); SEND(id, p, PREPARE)
        :: else -> withdrawn[id] = withdrawn[id] | (broken != KEEP_LATE_VOTE) << p
        fi
    }
    :: d_step {
        HAS(id, p, WITHDRAWN) -> TAKE(id, p, WITHDRAWN);
        if
        :: P.contested & BIT(id) ->
            P.locks = P.locks & ~BIT(id); P.rebuilt = P.rebuilt & P.locks; P.contested = P.contested & P.locks
        :: else
        fi
    }
    :: d_step { /* The transaction starts again instead, as one with lent keys does. */
        HAS(id, p, YIELD) -> TAKE(id, p, YIELD);
        if
        :: phase[id] == voting -> abort(id)
        :: phase[id] == deciding && broken == YIELD_DECIDED -> SEND(id, p, ABORT)
        :: else
        fi
    }
    :: d_step { /* It writes its decision, or rewrites a decision that it has found. */
        p == HOME(id) && MAY_WRITE && ((phase[id] == voting && answered[id] == 3) || phase[id] == restored) ->
        P.latest[DECIDED(id)] = 1; append(8 * id + DECIDE, 1); asked[id] = 0; answered[id] = 0;
        phase[id] = (broken == COMMIT_EARLY -> committing : deciding)
    }
    :: d_step { /* A deposed coordinator decides, but gets no acknowledgement. */
        p == HOME(id) && phase[id] == deposed && answered[id] == 3 ->
        P.former[DECIDED(id)] = !(P.newer & BIT(DECIDED(id))); phase[id] = ended; asked[id] = 0; answered[id] = 0
    }
    :: d_step {
        phase[id] == committing && !(sent[id] & BIT(p)) -> sent[id] = sent[id] | BIT(p); SEND(id, p, COMMIT)
    }
    :: d_step { HAS(id, p, DONE) -> TAKE(id, p, DONE); answered[id] = answered[id] | BIT(p) }
    :: d_step {
        p == HOME(id) && MAY_WRITE && phase[id] == committing &&
            (answered[id] == 3 || (broken == FORGET_DECISION && answered[id])) ->
        P.latest[DECIDED(id)] = 0; append(8 * id + FORGET, 0); phase[id] = ended; answered[id] = 0; sent[id] = 0
    }
    :: d_step { /* OUTCOME reaches the primary. The answer "pending" changes nothing, and is left out. */
        IS_ASKING && !KNOWN(id) && (NEEDS_NO_WRITE(H.begun) ||
            (!H.is_stalled && H.logged < LOG_MAX && H.log[0] != 8 * id + OUTCOME && H.log[1] != 8 * id + OUTCOME)) ->
        if
        :: NEEDS_NO_WRITE(H.begun) -> SEND(id, p, ABORT)
        :: else -> H.log[H.logged] = 8 * id + OUTCOME; H.stored[H.logged] = p; H.logged++
        fi
    }
    :: d_step { /* OUTCOME reaches a deposed primary. */
        IS_ASKING && H.has_former && !(H.former_knows & BIT(id)) &&
            (NEEDS_NO_WRITE(H.former_begun) || (faults && !H.former[DECIDED(id)] && !(H.newer & BIT(DECIDED(id))))) ->
        if :: NEEDS_NO_WRITE(H.former_begun) -> SEND(id, p, ABORT) :: else -> H.former[DECIDED(id)] = DELETED fi
    }
    :: d_step { /* The coordinator stops waiting for a vote. The request may still run, or may have run. */
        faults && phase[id] == voting && (asked[id] & ~answered[id] & BIT(p)) -> faults--; abort(id)
    }
    :: d_step { /* The coordinator gives up, because a stalled partition can neither vote nor store the decision. */
        P.is_stalled && phase[id] == voting && (asked[id] & ~answered[id] & BIT(p) || p == HOME(id)) -> abort(id)
    }
    :: d_step { /* All messages are lost, and the sender times out. */
        faults && net[_pid] -> faults--; net[_pid] = 0; P.contested = P.contested & ~BIT(id);
        if :: asked[id] & ~answered[id] & BIT(p) -> reply(id, NO) :: else fi;
        sent[id] = sent[id] & (answered[id] | ~BIT(p))
    }
    od
}

/* Ends the term of the primary. The successor has `prefix` of the unacknowledged entries. With `reappears`, it also has
 * the writes of earlier primaries that no later write has replaced. */
inline fail_over() {
    faults--;
    for (i : 0 .. IDS - 1) { /* The steps that await their answers here are in doubt. */
        if :: asked[i] & ~answered[i] & BIT(p) && !HAS(i, p, PREPARE) && !HAS(i, p, YES) -> reply(i, NO) :: else fi;
        if :: !HAS(i, p, COMMIT) && !HAS(i, p, DONE) -> sent[i] = sent[i] & (answered[i] | ~BIT(p)) :: else fi
    }
    for (kept : 1 .. prefix) { keep() }
    for (k : 0 .. KEYS - 1) {
        if :: reappears && P.former[k] -> P.acked[k] = VALUE(P.former[k]); P.former[k] = 0 :: else fi;
        P.latest[k] = P.acked[k]; lost[k] = P.former[k]
    }
    do :: P.logged -> shift(); effects() :: else -> break od;
    for (k : 0 .. KEYS - 1) { P.former[k] = lost[k] }
    for (k : 0 .. QUEUE_MAX - 1) { P.queue[k] = 0; P.turn[k] = 0 }
    P.parked = 0; P.contested = 0; P.locks = 0; P.newer = 0; P.has_former = 1; P.former_knows = 0;
    P.former_begun = P.begun; P.begun = 0;
    for (i : 0 .. IDS - 1) {
        if :: P.acked[PREPARED(i)] && broken != FORGET_LOCKS -> P.locks = P.locks | BIT(i) :: else fi;
        if
        :: HOME(i) == p ->
            P.former_knows = P.former_knows | KNOWN(i) << i;
            if
            :: phase[i] == voting && (answered[i] & BIT(p) || HAS(i, p, YES)) -> phase[i] = deposed
            /* Any other attempt ends, because a coordinator only counts its own partition's vote from its own term. */
            :: phase[i] == unused || (phase[i] == deposed && !P.acked[DECIDED(i)])
            :: else ->
                phase[i] = (P.acked[DECIDED(i)] -> restored : ended); asked[i] = 0; answered[i] = 0; sent[i] = 0;
                net[2 * i] = net[2 * i] & 15; net[2 * i + 1] = net[2 * i + 1] & 15
            fi
        :: else
        fi
    }
    P.rebuilt = (ranked -> P.locks : 0)
}

active [2] proctype primary() {
    byte p = _pid - 2 * IDS, prefix;
    bit reappears, is_lasting;
end:
    do
    :: d_step { /* The first entry of the log is acknowledged, which releases its reply. */
        P.logged && !P.is_stalled -> keep();
        if
        :: step == PREPARE && broken != VOTE_EARLY -> reply(who, YES)
        :: step == COMMIT -> reply(who, DONE)
        :: step == OUTCOME -> SEND(who, value, ABORT)
        :: step == DECIDE && phase[who] == deciding -> phase[who] = committing
        :: step == WRITE -> write_acked = 1
        :: else
        fi
    }
    :: d_step { /* The first parked operation runs. */
        P.parked && MAY_WRITE && (!(P.locks & ~((P.queue[0] % 8 == PREPARE) << P.queue[0] / 8)) || P.queue[0] % 8 == COMMIT) ->
        step = P.queue[0] % 8; who = P.queue[0] / 8;
        for (k : 1 .. QUEUE_MAX - 1) { P.queue[k - 1] = P.queue[k]; P.turn[k - 1] = P.turn[k] }
        P.queue[QUEUE_MAX - 1] = 0; P.turn[QUEUE_MAX - 1] = 0; P.parked--;
        execute(step, who)
    }
    :: d_step { writes && p == 1 -> writes = 0; park(WRITE) }
    :: atomic { /* The stall lasts until the judge ends it, or else may end at any time. */
        stalls && MAY_WRITE -> stalls--; P.is_stalled = 1;
        if :: is_lasting = 1 :: is_lasting = 0 fi
    }
    :: d_step { P.is_stalled && !is_lasting -> P.is_stalled = 0 }
    :: atomic {
        faults ->
        if :: prefix = 0 :: P.logged > 0 -> prefix = 1 :: P.logged > 1 -> prefix = 2 fi;
        if :: reappears = 0 :: P.has_former -> reappears = 1 fi;
        d_step { fail_over(); prefix = 0; reappears = 0 }
    }
    od
}

/* Reads the settings, and checks each state in which the protocol has no step left. A failover is possible in every
 * state, so this happens after the last fault. */
#define IS_DONE(t) (COUNT(0, t) == COUNT(1, t) && (COUNT(0, t) || !part[t].remembers))
/* A lock may only outlast a stall if its coordinator is stalled, and needs an acknowledged write to know the outcome. */
#define IS_UNDECIDABLE(id) (part[HOME(id)].is_stalled && \
    (phase[id] == deciding || phase[id] == restored || (!KNOWN(id) && !(part[HOME(id)].begun & BIT(id)))))
#define IS_EXCUSED(id) (!((part[0].locks | part[1].locks) & BIT(id)) || IS_UNDECIDABLE(id))
active proctype judge() {
    c_code {
        now.transactions = setting("TRANSACTIONS"); now.faults = setting("FAULTS");
        now.writes = setting("WRITES"); now.stalls = setting("STALLS"); now.broken = setting("BROKEN");
        now.ranked = setting("RANKED"); now.is_calm = !now.faults && !now.stalls;
    };
    atomic {
        timeout;
        CHECK(releases_when_stalled, !(part[0].is_stalled || part[1].is_stalled) ||
            (IS_EXCUSED(0) && IS_EXCUSED(1) && IS_EXCUSED(2) && IS_EXCUSED(3)));
        part[0].is_stalled = 0; part[1].is_stalled = 0; stalls = 0
    };
    atomic {
        timeout;
        CHECK(releases_locks, !part[0].locks && !part[1].locks && !part[0].parked && !part[1].parked);
        CHECK(keeps_write, !write_acked || COUNT(1, SINGLE) == 1);
        CHECK(applied_once, COUNT(0, 0) < 2 && COUNT(1, 0) < 2 && COUNT(0, 1) < 2 && COUNT(1, 1) < 2);
        CHECK(atomic_commit, IS_DONE(0) && IS_DONE(1));
        CHECK(oldest_commits, !is_calm || COUNT(0, 0) == 1)
    }
}
