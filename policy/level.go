package policy

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
)

// Level is the cluster level: the version of the raft log format that all members understand.
//
// A node stops when it reads a change that it does not know. Each addition to the format therefore
// has a level, and the leader commits it only after an operator has raised the cluster to that
// level, which requires every member to run a version that supports it. This is the only way to
// extend the log format; see LevelOf.
type Level uint32

// The cluster levels, each with the features that it adds.
const (
	// LevelFirst is the level of a log in which the level was never raised.
	LevelFirst Level = 1
	// LevelMembers adds the audit chain, bearer tokens, quarantined rules, canaries and membership
	// changes.
	LevelMembers Level = 2
	// LevelRelease adds the link ledger, customer mail, upstream blackholing and web sign-ins.
	LevelRelease Level = 3
	// LevelDefence adds attack signatures, composed mitigations, customer capacity, certificate
	// revocation and scrubbers.
	LevelDefence Level = 4
	// LevelOutcome adds proposals, stored signatures, packet capacity, shared circuits and extra
	// match components of routers.
	LevelOutcome Level = 5
	// LevelIncident adds the records and fields for measured harm and incidents. They are listed in
	// docs/upgrade-notes.md.
	LevelIncident Level = 6
	// LevelLine adds the probe setting of customers.
	LevelLine Level = 7
	// LevelNetwork adds the Network document, merged provider rules, diversion, upstreams that are
	// only monitored, and the connection capacity of customers.
	LevelNetwork Level = 8
	// Level9 is open: no release writes it yet, so new records, fields and values belong to it.
	Level9 Level = 9

	// LevelMin is the lowest level at which this version makes decisions. Logs and snapshots of
	// lower levels remain readable.
	LevelMin = LevelNetwork
	// LevelMax is the highest level that this version supports. A new cluster starts at this level.
	LevelMax = Level9
)

// LevelOf returns the lowest cluster level at which the leader may commit c. Nodes apply existing
// log entries at any level, because some entries were written before levels existed.
//
// An older node stops when it reads an unknown change type, field or field value (such as a new
// router profile), so each addition needs a level. Fields declare it in their struct tag (see
// hashedFields). Change types and values declare it here. A change such as RevokeToken needs no
// level of its own, because the record that it ends already required one.
func LevelOf(c Change) Level {
	switch c.(type) {
	case *PutLinks, *PutLinkPlan, *PutLinkBlock:
		// These changes can be large, and all their fields have the same level.
		return LevelRelease
	}
	need := levelOfFields(reflect.ValueOf(c))
	switch c := c.(type) {
	case *NoteMailed:
		if c.Mailed.What == EventUnreached || c.Mailed.What == EventMailDelayed {
			return LevelDefence
		}
		return LevelRelease
	case *NoteDifferences, *RevokeSignIns:
		return LevelRelease
	case *NoteLinkDay, *PutLetter:
		return max(need, LevelRelease)
	case *PutToken, *PutQuarantinedRule, *PutMember, *RemoveMember, *MoveLeader:
		return max(need, LevelMembers)
	case *PutMitigation:
		if c.Mitigation != nil && c.Mitigation.Canary != (Canary{}) {
			return max(need, LevelMembers)
		}
	case *PutDocument:
		return max(need, levelOfFieldValues(c.Document))
	case *PutOrder: // An apply request contains the documents to be applied.
		for _, d := range c.Order.Documents {
			need = max(need, levelOfFieldValues(d))
		}
	}
	return need
}

// levelOfFieldValues returns the cluster level that d requires because it uses a newer value in a
// field that has no level tag.
func levelOfFieldValues(d inventory.Document) Level {
	switch d := d.(type) {
	case *inventory.Safeguards:
		if d.CanaryTime != 0 || d.CanaryRouter != "" {
			return LevelMembers
		}
	case *inventory.Router:
		if d.Profile == profile.FreeRtr || d.ClientProfile == profile.FreeRtr {
			// A leader of an older version does not know this profile, and would send such a router
			// every rule.
			return LevelIncident
		}
		if d.Carries == wanted.Upstream {
			return LevelRelease
		}
	case *inventory.Upstream:
		if d.MonitoredOnly() { // A leader of an older version would ask it for blackholes.
			return LevelNetwork
		}
	case *inventory.Policy:
		if d.Require == inventory.RequireProposal || d.TakesDoubtful() {
			return LevelOutcome
		}
		if strings.Contains(d.When, "inseparable") { // Older nodes cannot compile this variable.
			return LevelDefence
		}
	}
	return LevelFirst
}

// levelOfFields returns the highest cluster level among the non-empty fields of v, including nested
// fields.
func levelOfFields(v reflect.Value) Level {
	need := LevelFirst
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return levelOfFields(v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			need = max(need, levelOfFields(v.Index(i)))
		}
	case reflect.Struct:
		for _, f := range hashedFields[v.Type()] {
			if !f.containsLevel {
				continue
			}
			if field := v.Field(f.Index); !IsEmpty(field) {
				need = max(need, f.Level, levelOfFields(field))
			}
		}
	default:
	}
	return need
}

// PutLevel raises the level of the cluster.
type PutLevel struct{ Level Level }

func (*PutLevel) isChange() {}

func (c *PutLevel) auditObject() string { return fmt.Sprintf("Level/%d", c.Level) }

// Level returns the level of the cluster.
func (s *State) Level() Level { return max(s.level, LevelFirst) }

// Composes reports whether the cluster level supports composition, which adds or withholds rules so
// that the strongest action applies where mitigations overlap. Below that level, a rule that would
// weaken another rule is refused.
func (s *State) Composes() bool { return s.Level() >= LevelDefence }

func (s *State) putLevel(c *PutLevel) error {
	if c == nil || c.Level < s.Level() {
		return fmt.Errorf("cannot lower the cluster level from %d: %w", s.Level(), ErrBadChange)
	}
	if c.Level > LevelMax {
		return fmt.Errorf("cannot continue at cluster level %d, this version supports levels up to %d: %w",
			c.Level, LevelMax, ErrUnknownChange)
	}
	composed := s.Composes()
	s.level = c.Level
	if s.Composes() && !composed {
		s.resortAllClaims()
	}
	return nil
}
