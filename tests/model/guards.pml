/* The conditions under which each step is possible. */

mtype = {
	Resume, Elect, StepDown, Replicate, Commit, Install, TakeOver, Reunite, Exit, Disown, GiveWay,
	/* Entries that a leader appends. */
	Admit, MarkDown, AddReplica, DropReplica, BeginChange, EndChange, Release, Shrunk, RaiseLevel,
	/* Events outside the protocol. */
	Write, Start, Kill, PowerCut, Sync, AskLeave, AskStop, AskMove, Cut, Heal, Empty, BackUp, Restore
};

/* The possible steps. The list is empty in every state that the verifier stores. */
#define OFFERS_MAX 16
mtype offer_step[OFFERS_MAX];
byte offer_node[OFFERS_MAX], offer_argument[OFFERS_MAX];
byte offered, chosen;

#define OFFER(condition, what, node, argument) \
	WHEN(condition) \
		offer_step[offered] = what; offer_node[offered] = node; offer_argument[offered] = argument; \
		offered++ \
	END

/* Withdraws all offers but the first `count`. */
inline keep_offers(count) {
	do
	:: offered > count ->
		offered--;
		offer_step[offered] = 0; offer_node[offered] = 0; offer_argument[offered] = 0
	:: else -> break
	od;
	skip
}

/* The running nodes that a node is linked to, itself included. */
#define LINKED(node) (running & ~(HAS(cut, node) -> cut & ~BIT(node) : 0))
/* A leader appends its next entry only when the previous one is committed. */
#define SETTLED(node) (TABLE(node).version == LOG(node).version)
#define NEWER_TABLE(a, b) (incarnation[a] > incarnation[b] \
	|| incarnation[a] == incarnation[b] && TABLE(a).version > TABLE(b).version)
#define NEWER_LOG(a, b) (LOG(a).term > LOG(b).term \
	|| LOG(a).term == LOG(b).term && LOG(a).version > LOG(b).version)
/* The newer one of the journaled table and the result of the log. */
#define NEWEST(node) tables[(LOG(node).version > TABLE(node).version -> NODES + node : node)]
#define IS_VOTER(node) HAS(LOG(node).voters | (LOG(node).joint -> LOG(node).outgoing : 0), node)
/* A process that has resumed Raft keeps its voter id, and ignores tables that list it under another. */
#define KEEPS_ID (BROKEN == RESUMED_DROPS_ID -> 0 : in_raft)
#define MAY_INSTALL(node, from) (HAS(LINKED(from) & TABLE(from).current, node) && NEWER_TABLE(from, node) \
	&& (incarnation[node] != incarnation[from] || !HAS(halted | KEEPS_ID & TABLE(from).renamed, node)))
#define MAY_WRITE(table) (size[table.in_sync] >= 2 || !table.ever_three && size[table.live] == 1)

hidden byte admitted;        /* the processes that are members according to their own tables */
hidden byte at_level4;       /* the directories with level 4 in their table or log */
hidden byte serving, writing;
hidden byte peers[NODES];    /* the linked nodes of the same incarnation */
hidden byte later[NODES];    /* the linked nodes of later incarnations */
hidden byte group, able, goal, informed, awaited, listed;

inline survey() {
	admitted = 0; at_level4 = 0; serving = 0; writing = 0;
	EACH(i) {
		admitted = admitted | TABLE(i).current & BIT(i) & ~halted;
		at_level4 = at_level4 | (TABLE(i).level4 | LOG(i).level4) << i;
		peers[i] = 0; later[i] = 0;
		EACH(j) {
			peers[i] = peers[i] | LINKED(i) & (incarnation[j] == incarnation[i]) << j;
			later[i] = later[i] | LINKED(i) & (incarnation[j] > incarnation[i]) << j
		}
	};
	/* Any in-sync replica may be the primary. A replica with a newer table refuses it. */
	EACH(i) {
		set = TABLE(i).in_sync;
		WHEN(HAS(set, i) && WITHIN(set, TABLE(i).current & admitted & peers[i] & ~copying))
			other = 0;
			EACH(j) { other = other | (TABLE(j).version > TABLE(i).version) << j };
			serving = serving | ((set & other) == 0) << i;
			writing = writing | serving & MAY_WRITE(TABLE(i)) << i
		END
	};
	skip
}

/* Sets `set` to the nodes that would vote for a candidate. */
inline count_votes(candidate) {
	set = 0;
	EACH(j) {
		WHEN(HAS(in_raft & LINKED(candidate), j) && incarnation[j] == incarnation[candidate]
			&& !NEWER_LOG(j, candidate))
			set = set | BIT(j)
		END
	};
	skip
}

/* A restarted node resumes Raft. The only voter first waits for all members that may have taken over. */
inline list_resume() {
	set = (BROKEN == WAIT_BY_JOURNAL -> TABLE(i).live : NEWEST(i).live);
	other = LOG(i).voters == BIT(i) && !LOG(i).joint && BROKEN != NO_WAIT || BROKEN == ALL_WAIT;
	OFFER(incarnation[i] && !HAS(in_raft | halted, i) && !later[i] && (at_level4 & peers[i])
		&& (!other || WITHIN(set, LINKED(i))), Resume, i, 0)
}

inline list_election() {
	other = 0;
	EACH(j) { other = other | (HAS(leaders & group, j) && vote[j] >= vote[i]) };
	WHEN(!other && (IS_VOTER(i) || HAS(LOG(i).outgoing, i) && BROKEN != REMOVED_VOTER_IS_PASSIVE))
		count_votes(i);
		OFFER(QUORUM(set, LOG(i)), Elect, i, set)
	END
}

/* Sets `goal` to the voters that leader i wants. */
inline choose_voters() {
	goal = LOG(i).voters;
	set = able & ~LEAVER;
	if
	:: size[goal] == 1 && size[set] >= 3 ->
		goal = goal & set;
		do
		:: size[goal] < 3 -> goal = goal | highest[set & ~goal]
		:: else -> break
		od
	:: else ->
		if
		:: size[goal] == 3 && size[LOG(i).members & ~(request == Leave -> subject : 0)] >= 3 ->
			/* One lost voter is replaced at a time, a dropped id by the new id of its directory. */
			other = goal & ~(LOG(i).live & ~LEAVER);
			set = highest[set & ~goal];
			WHEN(other && set)
				goal = goal & ~(other & DROPPED(set) -> DROPPED(set) : highest[other]) | set
			END
		:: else ->
			WHEN(set && (size[goal] == 3 || goal & LEAVER))
				goal = (HAS(set, i) -> BIT(i) : highest[set])
			END
		fi
	fi
}

/* The entries that leader i may append. `other` holds the nodes whose logs equal its log. */
inline list_entries() {
	/* A member whose table still shows a pair may take over, so the leader waits for its confirmation. */
	set = (BROKEN == GROWTH_UNCONFIRMED -> 0 : LOG(i).live & ~informed);
	OFFER(goal != LOG(i).voters && WITHIN(goal & ~LOG(i).voters, other) && MAJORITY(able, goal)
		&& !(size[LOG(i).voters] < size[goal] && set), BeginChange, i, goal);
	other = LOG(i).in_sync & ~subject;
	OFFER(LOG(i).in_sync & subject && other && WITHIN(other, able)
		&& (request == Move -> size[other] >= 2 && !(set & subject)
			: size[other] >= 2 || other == (LOG(i).live & ~subject)),
		DropReplica, i, 0);
	EACH(j) {
		OFFER(HAS(LINKED(i) & ~later[i] & (~LEAVER | LOG(i).in_sync), j)
			&& HAS(~LOG(i).current | LOG(i).renamed & KEEPS_ID, j), Admit, i, j);
		OFFER(HAS(able & ~LOG(i).in_sync & ~subject, j) && size[other] < 2
			&& WITHIN(LOG(i).in_sync, able) && highest[LOG(i).in_sync] & informed,
			AddReplica, i, j)
	};
	OFFER(!WITHIN(LOG(i).live, LINKED(i)), MarkDown, i, 0);
	OFFER(LEAVER & (request == Leave -> LOG(i).members : LOG(i).live) && goal == LOG(i).voters
		&& !(LEAVER & (LOG(i).in_sync | LOG(i).voters)), Release, i, 0);
	OFFER(LOG(i).ever_three && size[LOG(i).members] < 3 && size[LOG(i).voters] == 1, Shrunk, i, 0);
	OFFER(LEVEL_MAX == 4 && !LOG(i).level4, RaiseLevel, i, 0)
}

inline list_leader_steps() {
	able = LOG(i).current & ~LOG(i).renamed & admitted & peers[i];
	goal = LOG(i).voters;
	WHEN(SETTLED(i) && !LOG(i).joint) choose_voters() END;
	other = 0; informed = 0; awaited = 0; set = 0;
	EACH(j) {
		informed = informed | peers[i] & (TABLE(j).version == LOG(i).version) << j;
		awaited = awaited | MAY_INSTALL(j, i) << j;
		WHEN(HAS(group, j))
			if
			:: vote[j] > vote[i] -> set = 1
			:: vote[j] <= vote[i] && LOG(j).version == LOG(i).version -> other = other | BIT(j)
			:: else ->
				OFFER(HAS(LOG(i).voters | LOG(i).outgoing | goal, j), Replicate, i, j);
				awaited = awaited | LOG(i).voters & BIT(j)
			fi
		END
	};
	OFFER(set, StepDown, i, 0);
	OFFER(!SETTLED(i) && QUORUM(other, LOG(i)), Commit, i, 0);
	/* This wait is a bound of the model. A real leader does not wait for nodes that are behind. */
	WHEN(SETTLED(i) && WITHIN(awaited, LATE))
		OFFER(LOG(i).joint, EndChange, i, 0);
		WHEN(!LOG(i).joint) list_entries() END
	END
}

/* The running member of a pair continues without its silent peer. */
inline list_takeover() {
	set = TABLE(i).live & ~BIT(i);
	OFFER(HAS(admitted & TABLE(i).in_sync & ~leaders, i) && !IS_VOTER(i) && !TABLE(i).ever_three
		&& size[set] == 1 && !(set & LINKED(i)) && (!HAS(LEAVER, i) || BROKEN == LEAVER_TAKES_OVER),
		TakeOver, i, 0)
}

/*
 * Below level 4, the holder of the newest table begins a later incarnation if Raft has no working leader.
 * While a restarted process waits for admission, this may also happen in place of an election.
 */
inline list_reunion() {
	WHEN(incarnation[i] && !(at_level4 & peers[i]))
		set = (WITHIN(peers[i], admitted | halted) -> in_raft : leaders);
		other = 0;
		EACH(j) {
			other = (other || HAS(LINKED(i), j) && NEWER_TABLE(j, i)
				|| HAS(set & peers[i], j) && QUORUM(in_raft & peers[j], LOG(j)))
		};
		set = TABLE(i).live & ~LINKED(i);
		OFFER(!other && (set == 0 || BROKEN == OLD_AGREEMENT && TABLE(i).ever_three && size[set] == 1
			&& MAJORITY(LINKED(i), TABLE(i).members)), Reunite, i, 0)
	END
}

/* At level 4, the newest table of a pair begins a later incarnation if the only voter has lost its log. */
inline list_lost_voter() {
	other = 0;
	EACH(j) {
		other = other || HAS(LINKED(i), j) && (NEWER_TABLE(j, i) || HAS(leaders, j) || LOG(j).voters == BIT(j) && !LOG(j).joint)
	};
	OFFER(has_lost && incarnation[i] && size[NEWEST(i).members] <= 2 && !other
		&& WITHIN(NEWEST(i).live, LINKED(i)), Reunite, i, 0)
}

/*
 * A peer compares a restored directory with its notes as soon as the two are linked. A witness passes on
 * the ancestry of that directory while its node is down.
 */
inline list_checks() {
	set = highest[informed_peers & running];
	OFFER(set && restored == Stale && HAS(running, 0), Disown, 0, 0);
	EACH(j) {
		OFFER(HAS(set, j) && running & (witnesses | 1)
			&& (restored == Forked || restored == Restarted && BROKEN != COUNT_RUNS), GiveWay, j, 0)
	};
	skip
}

inline list_protocol_steps() {
#if RESTORED
	list_checks();
#endif
	EACH(i) {
		WHEN(HAS(running, i))
			group = in_raft & peers[i];
			list_resume();
			WHEN(HAS(in_raft & ~leaders, i)) list_election() END;
			WHEN(HAS(leaders, i)) list_leader_steps() END;
#if TAKEOVER || BROKEN == SILENCE_SUFFICES
			list_takeover();
#endif
#if LEVEL < 4
			list_reunion();
#endif
#if (EMPTIED || RESTORED) && NODES == 2
			list_lost_voter();
#endif
			EACH(j) {
				OFFER(MAY_INSTALL(j, i), Install, j, i);
				OFFER(HAS(LEAVER & LINKED(i) & ~TABLE(i).in_sync, j) && NEWER_TABLE(i, j)
					&& !HAS((request == Leave -> TABLE(i).members : TABLE(i).live), j), Exit, j, i)
			}
		END
	};
	skip
}

/* Whether every table and log that is not outdated lists another in-sync replica than `node`, with the write. */
inline check_redundancy(node) {
	other = incarnation[node] && !has_lost && !HAS(running, node);
	k = 0;
	EACH(j) { WHEN(NEWER_TABLE(j, k)) k = j END };
	other = other && size[TABLE(k).in_sync & holders] >= 2;
	EACH(j) {
		other = other && HAS(~holders | TABLE(j).in_sync, j);
		WHEN(incarnation[j] == incarnation[k] && LOG(j).version >= TABLE(k).version)
			other = other && size[LOG(j).in_sync] >= 2 && !LOG(j).joint
		END
	};
	skip
}

/* The two histories of a restored directory never meet without its node or a witness. */
#define MAY_START(node) (restored != Forked && restored != Restarted || !HAS(informed_peers, node) \
	|| running & (witnesses | 1))

inline list_events() {
	listed = 0;
	EACH(i) { listed = listed | LOG(i).members };
#if RESTORED
	OFFER(!backup_incarnation && !has_lost && kills < KILLS, BackUp, 0, 0);
	check_redundancy(0);
	OFFER(other && informed_peers, Restore, 0, 0);
#endif
	EACH(i) {
#if MAY_SPLIT
		OFFER(HAS(writing, i) && (holders != TABLE(i).in_sync || is_set_aside) && !restored, Write, i, 0);
#endif
#if EMPTIED
		check_redundancy(i);
		OFFER(other, Empty, i, 0);
#endif
		/* New nodes are interchangeable, so they start in order. */
		OFFER(!HAS(running | departed, i) && MAY_START(i) && (HAS(used, i) || WITHIN(BIT(i) - 1, listed | departed)),
			Start, i, 0);
		WHEN(HAS(running, i))
			set = kills < KILLS && HAS(listed, i);
			OFFER(set, Kill, i, 0);
#if POWER_CUTS
			other = SYNCED_TABLE(i).version != TABLE(i).version;
			OFFER(set && other, PowerCut, i, 0);
			OFFER(kills < KILLS && other, Sync, i, 0);
#endif
			WHEN(requests < REQUESTS && !subject && HAS(admitted, i) && size[TABLE(i).live] >= 2)
				OFFER(true, AskLeave, i, 0);
				OFFER(size[TABLE(i).members] == 2, AskStop, i, 0);
				OFFER(NODES >= 3 && HAS(TABLE(i).in_sync, i), AskMove, i, 0)
			END
		END;
#if CUTS
		EACH(j) { OFFER(i < j && !cut && cuts < CUTS, Cut, i, j) }
#endif
	};
	OFFER(cut, Heal, 0, 0)
}
