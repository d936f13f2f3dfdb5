/* The effect of each step. Node i takes the step, and j is its argument. */

hidden byte step;

/* Makes the changes to the log of leader i a new entry. */
inline append() {
	LOG(i).version = LATEST;
	LOG(i).term = vote[i];
	LOG(i).current = LOG(i).current & LOG(i).live;
	LOG(i).renamed = LOG(i).renamed & LOG(i).live;
	LOG(i).ever_three = LOG(i).ever_three || size[LOG(i).live] >= 3;
	/* Replicas that are down stay in sync as long as no other replica can continue. */
	WHEN(LOG(i).in_sync & LOG(i).current) LOG(i).in_sync = LOG(i).in_sync & LOG(i).live END
}

inline admit(node) {
	LOG(i).members = LOG(i).members | BIT(node);
	LOG(i).live = LOG(i).live | BIT(node);
	LOG(i).current = LOG(i).current | BIT(node)
}

inline install(from) {
	copy(TABLE(i), from);
	TABLE(i).term = 0;
	/* Below level 4, recovery depends on the journaled tables alone. */
	WHEN(!TABLE(i).level4 && BROKEN != TABLE_NOT_SYNCED) sync(i) END;
	copying = copying & ~BIT(i)
}

inline halt(nodes) {
	halted = halted | nodes;
	in_raft = in_raft & ~nodes;
	leaders = leaders & ~nodes
}

inline drop_log() {
	erase(LOG(i));
	vote[i] = 0;
	leaders = leaders & ~BIT(i)
}

inline drop_voter_id() {
	drop_log();
	for (k : 0 .. TABLES - 1) {
		tables[k].renamed = tables[k].renamed & ~BIT(i);
		tables[k].voters = tables[k].voters & ~BIT(i) | DROPPED(tables[k].voters & BIT(i));
		tables[k].outgoing = tables[k].outgoing & ~BIT(i) | DROPPED(tables[k].outgoing & BIT(i))
	};
	skip
}

/* Directory i no longer counts as a voter or as a replica, and its node joins as a new member. */
inline disown() {
	incarnation[i] = 0;
	erase(TABLE(i));
	drop_voter_id();
	holders = holders & ~BIT(i);
	for (k : 0 .. TABLES - 1) {
		WHEN(BROKEN != EMPTIED_STAYS_IN_SYNC)
			tables[k].in_sync = tables[k].in_sync & ~BIT(i) | DROPPED(tables[k].in_sync & BIT(i))
		END
	};
	skip
}

/* Node i continues from its table as the only voter and the only live member. */
inline begin_incarnation() {
	assert(incarnation[i] < 252);
	incarnation[i] = (incarnation[i] / 4 + 1) * 4 + i;
	vote[i] = 0;
	copy(LOG(i), TABLE(i));
	LOG(i).live = 0; LOG(i).renamed = 0;
	LOG(i).voters = BIT(i); LOG(i).outgoing = 0; LOG(i).joint = 0;
	admit(i);
	append();
	install(LOG(i));
	sync(i);
	halted = halted & ~BIT(i);
	in_raft = in_raft | BIT(i);
	leaders = leaders | BIT(i)
}

inline end_process() {
	running = running & ~BIT(i);
	halt(BIT(i));
	halted = halted & ~BIT(i);
	copying = copying & ~BIT(i);
	for (k : 0 .. TABLES - 1) {
		tables[k].current = tables[k].current & ~BIT(i);
		tables[k].renamed = tables[k].renamed & ~BIT(i)
	};
	WHEN(BROKEN == VOTE_NOT_SYNCED) vote[i] = LOG(i).term END;
	WHEN(HAS(subject, i)) subject = 0; request = 0 END
}

/* The nodes in set j elect node i, which appends the first entry of its term. */
inline elect() {
	leaders = leaders & ~j | BIT(i);
#if CUTS
	/* Without cuts there is one leader at a time, and the versions alone order the logs. */
	EACH(k) { WHEN(HAS(j, k)) vote[k] = LATEST END };
#endif
	WHEN(!HAS(TABLE(i).current, i) || !HAS(LOG(i).current, i))
		WHEN(!HAS(TABLE(i).current, i)) LOG(i).level4 = 1 END;
		admit(i);
		LOG(i).renamed = LOG(i).renamed & ~BIT(i);
		LOG(i).live = LOG(i).live & LINKED(i)
	END;
	append()
}

inline give_way() {
	WHEN(HAS(holders, i))
		holders = holders & ~BIT(i);
		is_set_aside = MAY_SPLIT && BROKEN != LOSER_DISCARDS
	END
}

/* Node i installs the table of node j. */
inline receive_table() {
	other = incarnation[i] != incarnation[j];
	install(TABLE(j));
	WHEN(other)
		incarnation[i] = incarnation[j];
		drop_log();
		WHEN(!HAS(TABLE(i).in_sync, i)) give_way() END;
		sync(i)
	END;
	WHEN(HAS(TABLE(i).renamed, i)) drop_voter_id() END;
	halted = halted & ~BIT(i);
	in_raft = in_raft | BIT(i)
}

/* Leader i appends the entry that `step` names. */
inline propose() {
	if
	:: step == Admit ->
		admit(j);
		WHEN(incarnation[j] && incarnation[j] < incarnation[i]) halt(BIT(j)) END;
		WHEN(!LOG(i).level4 && incarnation[j] == incarnation[i] && !HAS(TABLE(j).current, j))
			LOG(i).renamed = LOG(i).renamed | BIT(j)
		END;
		/* The entry that admits a resumed process records its voter id, which needs level 4. */
		WHEN(HAS(KEEPS_ID, j) && incarnation[j] == incarnation[i] && !HAS(TABLE(j).current, j))
			LOG(i).level4 = 1;
			LOG(i).renamed = LOG(i).renamed & ~BIT(j)
		END
	:: step == MarkDown -> LOG(i).live = LOG(i).live & LINKED(i)
	:: step == AddReplica ->
		set = highest[LOG(i).in_sync];
		copying = copying | set;
		holders = holders & ~BIT(j) | (holders & set -> BIT(j) : 0);
		LOG(i).in_sync = LOG(i).in_sync | BIT(j)
	:: step == DropReplica ->
		LOG(i).in_sync = LOG(i).in_sync & ~subject;
		WHEN(request == Move) subject = 0; request = 0 END
	:: step == BeginChange -> LOG(i).outgoing = LOG(i).voters; LOG(i).voters = j; LOG(i).joint = 1
	:: step == EndChange -> LOG(i).joint = 0
	:: step == Release ->
		LOG(i).live = LOG(i).live & ~subject;
		WHEN(request == Leave) LOG(i).members = LOG(i).members & ~subject END
	:: step == Shrunk -> LOG(i).ever_three = 0
	:: step == RaiseLevel -> LOG(i).level4 = 1
	fi;
	append()
}

inline take_step() {
	step = offer_step[chosen]; i = offer_node[chosen]; j = offer_argument[chosen];
	printf("node %d: %e %d\n", i, offer_step[chosen], j);
	keep_offers(0);
	chosen = 0;
	if
	:: step == Resume -> in_raft = in_raft | BIT(i)
	:: step == Elect -> elect()
	:: step == StepDown -> leaders = leaders & ~BIT(i)
	:: step == Replicate -> copy(LOG(j), LOG(i)); vote[j] = vote[i]; leaders = leaders & ~BIT(j)
	:: step == Commit ->
		WHEN(!LOG(i).joint) LOG(i).outgoing = 0 END;
		install(LOG(i));
		WHEN(!IS_VOTER(i)) leaders = leaders & ~BIT(i) END
	:: step == Install -> receive_table()
	:: step == TakeOver || step == Reunite ->
		set = LINKED(i);
		WHEN(step == Reunite && BROKEN != NO_PROMISE) halt(set) END;
		begin_incarnation()
	:: step == Exit ->
		WHEN(request == Leave)
			departed = departed | BIT(i);
			used = used & ~BIT(i);
			WHEN(incarnation[i] != incarnation[j]) give_way() END;
			holders = holders & ~BIT(i);
			incarnation[i] = 0;
			erase(TABLE(i));
			drop_voter_id();
			sync(i)
		END;
		end_process()
	:: step == Write -> holders = TABLE(i).in_sync; is_set_aside = 0
	:: step == Start -> running = running | BIT(i); used = used | BIT(i)
	:: step == Kill || step == PowerCut ->
#if POWER_CUTS
		WHEN(step == PowerCut)
			copy(TABLE(i), SYNCED_TABLE(i));
			WHEN(BROKEN == LOG_NOT_SYNCED) copy(LOG(i), SYNCED_LOG(i)) END
		END;
#endif
		kills++;
		end_process()
	:: step == Sync -> sync(i)
	:: step == AskLeave || step == AskStop || step == AskMove ->
		request = (step == AskLeave -> Leave : (step == AskStop -> Stop : Move));
		subject = BIT(i);
		requests++
	:: step == Cut -> cut = BIT(i) | BIT(j); cuts++
	:: step == Heal -> cut = 0
#if EMPTIED
	:: step == Empty -> has_lost = 1; disown()
#endif
#if RESTORED
	:: step == BackUp -> backup_incarnation = incarnation[0]; copy(BACKUP_TABLE, TABLE(0)); copy(BACKUP_LOG, LOG(0))
	:: step == Restore ->
		has_lost = 1;
		restored = Stale;
		holders = holders & ~1;
		incarnation[0] = backup_incarnation; copy(TABLE(0), BACKUP_TABLE); copy(LOG(0), BACKUP_LOG);
		backup_incarnation = 0; erase(BACKUP_TABLE); erase(BACKUP_LOG)
	:: step == Disown -> restored = 0; informed_peers = 0; halt(1); halted = halted & ~1; disown()
	:: step == GiveWay ->
		informed_peers = informed_peers & ~BIT(i);
		halt(BIT(i)); halted = halted & ~BIT(i);
		give_way();
		disown()
#endif
	:: else -> propose()
	fi;
#if RESTORED
	/* Members exchange their progress. A restored directory that is admitted has forked the history. */
	WHEN(HAS(TABLE(0).current, 0))
		EACH(k) {
			WHEN(k > 0 && backup_incarnation && HAS(TABLE(k).current & TABLE(0).current, k))
				informed_peers = informed_peers | BIT(k)
			END
		};
		EACH(k) {
			WHEN(k > 0 && restored && HAS(TABLE(k).current, k) && HAS(TABLE(k).current, 0))
				witnesses = witnesses | BIT(k)
			END
		};
		WHEN(restored == Stale && witnesses) restored = Forked END
	END;
	witnesses = witnesses & running;
	WHEN(step == Kill && i == 0 && restored == Forked) restored = Restarted END;
#endif
#if POWER_CUTS
	/* After the last kill, it no longer matters what is synced. */
	EACH(k) { WHEN(kills == KILLS) erase(SYNCED_TABLE(k)); erase(SYNCED_LOG(k)) END };
#endif
	skip
}
