/*
 * A model of how a cluster with data directories restarts, grows, shrinks, takes over and changes
 * its level. README.md describes the abstractions, and main.rs lists the configurations.
 *
 * One process runs the whole cluster. In each round it checks the properties, lists the steps that
 * are possible, and takes any one of them. Sets of nodes are bit masks.
 */

#include "settings.pml"
#include "state.pml"
#include "guards.pml"
#include "steps.pml"
#include "properties.pml"

init {
	d_step { form_cluster() };
	do
	:: atomic {
		d_step {
			survey();
			check_safety();
			list_protocol_steps();
			WHEN(offered == 0 && !cut) check_progress() END;
			if
			:: AT_REST && offered > 0 -> keep_offers(1)
			:: else -> list_events()
			fi
		};
		if
		:: offered == 0 -> break
		:: else
		fi;
		do
		:: chosen + 1 < offered -> chosen++
		:: break
		od;
		skip;
		d_step { take_step(); normalize() }
	}
	od
}
