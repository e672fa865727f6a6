package policy

import (
	"fmt"
	"reflect"

	"github.com/tidegate/tidegate/policy/ident"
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
	// docs/reference/formats.md.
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
// hashedFields). A change type or a value that is newer than LevelMin must declare it here, unless
// it always comes with a tagged field.
func LevelOf(c Change) Level {
	switch c := c.(type) {
	case *PutToken:
		if c.Token.Role == ident.OperatorApprover {
			return Level9
		}
	case *PutLinks, *PutLinkPlan, *PutLinkBlock:
		// These changes can be large, and all their fields have the same level.
		return LevelRelease
	}
	return levelOfFields(reflect.ValueOf(c))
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

func (c *PutLevel) applyTo(s *State, _ Entry) error {
	if c.Level < s.Level() {
		return fmt.Errorf("cannot lower the cluster level from %d: %w", s.Level(), ErrBadChange)
	}
	if c.Level > LevelMax {
		return fmt.Errorf("cannot continue at cluster level %d, this version supports levels up to %d: %w",
			c.Level, LevelMax, ErrUnknownChange)
	}
	sorted := s.strongerClaimWins()
	s.level = c.Level
	if s.strongerClaimWins() && !sorted {
		s.resortAllClaims()
	}
	return nil
}

func (c *PutLevel) auditObject() string { return fmt.Sprintf("Level/%d", c.Level) }

// Level returns the level of the cluster.
func (s *State) Level() Level { return max(s.level, LevelFirst) }
