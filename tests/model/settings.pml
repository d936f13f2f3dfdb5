/* The bounds and the rules of a configuration. Set them with `spin -DNAME=VALUE`. */

/* The number of directories, at most 4. */
#ifndef NODES
#define NODES 3
#endif
/* The number of members at the beginning, from 1 to 3. The other nodes may join at any time. */
#ifndef FORMED
#define FORMED NODES
#endif
/* The level at the beginning, and the level that the cluster may rise to. */
#ifndef LEVEL
#define LEVEL 4
#endif
#ifndef LEVEL_MAX
#define LEVEL_MAX 4
#endif
/* Whether the member of a pair takes over from a silent voter, as with `--survival takeover`. */
#ifndef TAKEOVER
#define TAKEOVER 0
#endif
/* How many processes are killed. */
#ifndef KILLS
#define KILLS 0
#endif
/* How often a node leaves, stops gracefully, or has its replica moved to another node. */
#ifndef REQUESTS
#define REQUESTS 0
#endif
/* How often the link between two nodes is cut. */
#ifndef CUTS
#define CUTS 0
#endif
/* Whether a kill may be a power cut, which sets the journaled table back to the last synced one. */
#ifndef POWER_CUTS
#define POWER_CUTS 0
#endif
/* Whether the directory of one killed node may be emptied, while another replica has every write. */
#ifndef EMPTIED
#define EMPTIED 0
#endif
/* Whether the directory of node 0 may be backed up, and later be restored in the same way. Needs AT_REST. */
#ifndef RESTORED
#define RESTORED 0
#endif
/* The set of nodes whose tables and logs may be late by any number of entries, and not only by one. */
#ifndef LATE
#define LATE 0
#endif
/*
 * Whether nodes are killed and started only while the protocol has no step left, and the protocol
 * takes its steps in one fixed order. This allows long sequences of failures.
 */
#ifndef AT_REST
#define AT_REST 0
#endif

/* The broken rules. BROKEN selects one of them, and the verifier must then report a violation. */

/* Below level 4, returning nodes continue without one missing member, as in version 0.1.1. */
#define OLD_AGREEMENT 1
/* The only voter resumes Raft without waiting for the other live members. */
#define NO_WAIT 2
/* The only voter looks for live members in its journaled table, and not in its log. */
#define WAIT_BY_JOURNAL 3
/* A power cut sets the Raft log back. */
#define LOG_NOT_SYNCED 4
/* A restart forgets the vote. */
#define VOTE_NOT_SYNCED 5
/* A node that gives way to a later incarnation deletes its data. */
#define LOSER_DISCARDS 6
/* The leader treats a pair as grown before the peer has confirmed the table with three members. */
#define GROWTH_UNCONFIRMED 7
/* A node that is leaving or stopping takes over. */
#define LEAVER_TAKES_OVER 8
/* A node never campaigns once its log removes it from the voters, even by an uncommitted entry. */
#define REMOVED_VOTER_IS_PASSIVE 9
/* Below level 4, running members stay in their Raft group when a later incarnation begins. */
#define NO_PROMISE 10
/* A process that has resumed Raft drops its voter id when a table of level 3 admits it. */
#define RESUMED_DROPS_ID 11
/* Every restarted node waits for all live members, and not just the only voter. */
#define ALL_WAIT 12
/* Below level 4, a node acts on a table before it has synced it. */
#define TABLE_NOT_SYNCED 13
/* The node with an emptied directory counts as the in-sync replica that the directory was. */
#define EMPTIED_STAYS_IN_SYNC 14
/* A peer compares run counters, so a restored directory looks current once it has restarted in the cluster. */
#define COUNT_RUNS 15
/* The member of a pair takes over from a silent voter, although TAKEOVER is 0. */
#define SILENCE_SUFFICES 16

#ifndef BROKEN
#define BROKEN 0
#endif
