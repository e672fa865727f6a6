package main

import "testing"

func TestSameAttackOfSeveralCollectors(t *testing.T) {
	const listed = "flows-2001:db8::1-1798677957-d475-rest"
	for id, want := range map[string]bool{
		listed:                                   true,
		"flows-2001:db8::1-1798677959-3a16-rest": true,
		"flows-2001:db8::1-1798677957-d475":      false,
		"flows-2001:db8::2-1798677957-d475-rest": false,
		"flows-2001:db8::1-1798670000-3a16-rest": false,
		"4711":                                   false,
	} {
		if got := sameAttack(listed, id); got != want {
			t.Errorf("%s is the same attack: %t, want %t", id, got, want)
		}
	}
}
