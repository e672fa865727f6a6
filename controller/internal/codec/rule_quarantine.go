package codec

import (
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// packRuleQuarantine returns the protobuf form of a change that starts or ends the quarantine of a
// rule. A rule is quarantined when a router rejects it. The result is nil for any other change.
func packRuleQuarantine(ch policy.Change) *raftv1.Change {
	switch ch := ch.(type) {
	case *policy.PutQuarantinedRule:
		u := &ch.Rule
		return &raftv1.Change{Change: &raftv1.Change_PutUnborne{PutUnborne: &raftv1.PutUnborne{Unborne: &raftv1.Unborne{
			Router: u.Router, Key: []byte(u.Key), Said: u.Said, By: string(u.By), Since: packTime(u.Since), Until: packTime(u.Until),
		}}}}
	case *policy.EndQuarantinedRule:
		return &raftv1.Change{Change: &raftv1.Change_EndUnborne{EndUnborne: &raftv1.EndUnborne{Router: ch.Router, Key: []byte(ch.Key)}}}
	}
	return nil
}

// unpackRuleQuarantine converts a change that quarantines or releases a rule from its protobuf
// form. It returns nil for any other change.
func unpackRuleQuarantine(c *codec, ch *raftv1.Change) policy.Change {
	switch ch := ch.GetChange().(type) {
	case *raftv1.Change_PutUnborne:
		u := ch.PutUnborne.GetUnborne()
		return &policy.PutQuarantinedRule{Rule: policy.QuarantinedRule{
			Router: u.GetRouter(), Key: flowspec.Key(u.GetKey()), Said: u.GetSaid(), By: record.Principal(u.GetBy()), Since: c.unpackTime(u.GetSince()), Until: c.unpackTime(u.GetUntil()),
		}}
	case *raftv1.Change_EndUnborne:
		return &policy.EndQuarantinedRule{Router: ch.EndUnborne.GetRouter(), Key: flowspec.Key(ch.EndUnborne.GetKey())}
	}
	return nil
}
