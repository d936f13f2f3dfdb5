/* The state of the cluster, and the operations on tables. */

#define WHEN(condition) if :: (condition) ->
#define END :: else fi
#define EACH(node) for (node : 0 .. NODES - 1)
#define BIT(node) (1 << (node))
#define HAS(set, node) (((set) >> (node)) & 1)
#define WITHIN(set, other) (((set) & ~(other)) == 0)
#define MAJORITY(set, voters) (2 * size[(set) & (voters)] > size[voters])
#define QUORUM(set, entry) \
	(MAJORITY(set, entry.voters) && (!entry.joint || MAJORITY(set, entry.outgoing)))

/*
 * In a set of voters, bit n is the id that directory n has now, and bit n + 4 is an id that it has
 * dropped. A dropped id counts towards the size of the set, but never answers. In a set of in-sync
 * replicas, bit n + 4 is a replica that directory n has lost.
 */
#define DROPPED(set) ((set) << 4)

/* A version or term later than all others. normalize() replaces it by its rank. */
#define LATEST 15

/* A partition table with one partition, together with the Raft entry that produced it. */
typedef Table {
	byte version;    /* 0 if there is no table */
	byte term;
	byte members;
	byte live;       /* the members that are not Down */
	byte current;    /* the live members whose listed process has not ended */
	byte renamed;    /* the processes that were admitted at level 3 and still have their old voter id */
	byte in_sync;
	byte voters;
	byte outgoing;   /* the voters before the last change, until that change is committed */
	bit joint;
	bit ever_three;
	bit level4
};

#if POWER_CUTS
#define TABLES (4 * NODES)
#elif RESTORED
#define TABLES (2 * NODES + 2)
#else
#define TABLES (2 * NODES)
#endif
Table tables[TABLES];
/* The table that a node has installed and journaled. */
#define TABLE(node) tables[node]
/* The result of all entries in the Raft log of a node, committed or not. */
#define LOG(node) tables[NODES + (node)]
/* What a power cut leaves of the table, and of a log that is not synced. */
#define SYNCED_TABLE(node) tables[2 * NODES + (node)]
#define SYNCED_LOG(node) tables[3 * NODES + (node)]
/* The backup of node 0. A configuration has either power cuts or a backup. */
#define BACKUP_TABLE tables[2 * NODES]
#define BACKUP_LOG tables[2 * NODES + 1]

/* Directories. An incarnation is 4 * generation + founder, or 0 in an empty directory. */
byte incarnation[NODES];
byte vote[NODES];    /* the highest term that the node has accepted */
byte used;           /* the directories that a process has used, without those that have left */
byte departed;       /* the directories that have left for good */

/* The one directory that is emptied or restored. */
bit has_lost;
byte backup_incarnation;
byte informed_peers;    /* the peers that have noted progress of node 0 which its backup lacks */
byte witnesses;         /* the processes that have been members together with the restored node */
mtype = { Stale, Forked, Restarted };
mtype restored;         /* what has happened since the restore, until a peer detects it */

/* Processes. */
byte running;
byte in_raft;        /* take part in the Raft group of their incarnation */
byte leaders;
byte halted;         /* have left their incarnation for a later one that has not admitted them yet */
byte copying;        /* have attached a learner, and acknowledge nothing until their next table */

/* The request that is in progress, and the node that it concerns, as a set. */
mtype = { Leave, Stop, Move };
mtype request;
byte subject;
#define LEAVER (request == Move -> 0 : subject)

/* The two ends of the link that is cut. */
byte cut;
byte kills, requests, cuts;

/*
 * The directories that have every acknowledged write. With TAKEOVER, both sides of a split pair may write. So may
 * the two histories of a restored directory. There the model follows a single write instead. Any write
 * may become that one.
 */
#define MAY_SPLIT (TAKEOVER && CUTS && FORMED < 3 || RESTORED)
byte holders;
bit is_set_aside;

/* Constants: the size of a set, and the set of its highest element. */
hidden byte size[256], highest[256];
/* Scratch variables, which have no meaning outside one d_step. */
hidden byte i, j, k, set, other;
hidden int versions, terms;

inline copy(to, from) {
	to.version = from.version; to.term = from.term;
	to.members = from.members; to.live = from.live; to.current = from.current;
	to.renamed = from.renamed; to.in_sync = from.in_sync;
	to.voters = from.voters; to.outgoing = from.outgoing; to.joint = from.joint;
	to.ever_three = from.ever_three; to.level4 = from.level4
}

inline erase(table) {
	table.version = 0; table.term = 0;
	table.members = 0; table.live = 0; table.current = 0; table.renamed = 0; table.in_sync = 0;
	table.voters = 0; table.outgoing = 0; table.joint = 0; table.ever_three = 0; table.level4 = 0
}

inline sync(node) {
#if POWER_CUTS
	copy(SYNCED_TABLE(node), TABLE(node));
	WHEN(BROKEN == LOG_NOT_SYNCED) copy(SYNCED_LOG(node), LOG(node)) END
#else
	skip
#endif
}

inline form_cluster() {
	for (versions : 1 .. 255) {
		size[versions] = size[versions / 2] + versions % 2;
		highest[versions] = (versions == 1 -> 1 : 2 * highest[versions / 2])
	};
	running = BIT(FORMED) - 1;
	used = running;
	in_raft = running;
	leaders = 1;
	holders = running & 3;
	for (i : 0 .. FORMED - 1) {
		incarnation[i] = 4;
		TABLE(i).version = 1;
		TABLE(i).members = running; TABLE(i).live = running; TABLE(i).current = running;
		TABLE(i).in_sync = holders;
		TABLE(i).voters = (FORMED == 3 -> running : 1);
		TABLE(i).ever_three = (FORMED == 3);
		TABLE(i).level4 = (LEVEL == 4);
		WHEN(HAS(TABLE(i).voters, i)) copy(LOG(i), TABLE(i)) END;
		sync(i)
	};
	skip
}

#define RANK(value, values) \
	(size[(values) & (BIT(value) - 1) & 255] + size[((values) & (BIT(value) - 1)) >> 8])

/*
 * Only the order of versions and of terms matters. Replacing them by their ranks merges states that
 * differ only in their history, so the number of entries and of elections needs no bound.
 */
inline normalize() {
	versions = 1;
	terms = 1;
	for (k : 0 .. TABLES - 1) {
		versions = versions | BIT(tables[k].version);
		terms = terms | BIT(tables[k].term)
	};
	for (k : 0 .. TABLES - 1) { tables[k].version = RANK(tables[k].version, versions) };
#if CUTS
	EACH(k) { terms = terms | BIT(vote[k]) };
	EACH(k) { vote[k] = RANK(vote[k], terms); LOG(k).term = RANK(LOG(k).term, terms) };
#endif
	/* Once all directories are in one incarnation, its number no longer matters. */
	set = (backup_incarnation > 0);
	other = backup_incarnation;
	EACH(k) {
		WHEN(incarnation[k] && incarnation[k] != other) other = incarnation[k]; set++ END
	};
	EACH(k) { WHEN(set == 1 && incarnation[k]) incarnation[k] = 4 END };
	WHEN(set == 1 && backup_incarnation) backup_incarnation = 4 END;
	skip
}
