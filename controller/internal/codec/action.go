package codec

import (
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

func (c *codec) packAction(a attack.Action) *raftv1.Action {
	return &raftv1.Action{
		Kind:     convertEnum[raftv1.ActionKind](c, a.Kind, raftv1.ActionKind_name, "action"),
		Rate:     float64(a.Rate),
		Packets:  float64(a.Packets),
		Target:   c.packTarget(a.Target),
		Address:  packAddr(a.Address),
		Copy:     a.Copy,
		Dscp:     uint32(a.DSCP),
		Sample:   a.Sample,
		Continue: a.Continue,

		Upstreams: a.Upstreams,
		Scrubber:  a.Scrubber,
		Divert:    a.Divert,
	}
}

func (c *codec) unpackAction(a *raftv1.Action) attack.Action {
	return attack.Action{
		Kind:     convertEnum[attack.ActionKind](c, a.GetKind(), raftv1.ActionKind_name, "action"),
		Rate:     flowspec.BytesPerSecond(a.GetRate()),
		Packets:  flowspec.PacketsPerSecond(a.GetPackets()),
		Target:   c.unpackTarget(a.GetTarget()),
		Address:  c.unpackAddr(a.GetAddress()),
		Copy:     a.GetCopy(),
		DSCP:     convertInt[uint8](c, a.GetDscp()),
		Sample:   a.GetSample(),
		Continue: a.GetContinue(),

		Upstreams: a.GetUpstreams(),
		Scrubber:  a.GetScrubber(),
		Divert:    a.GetDivert(),
	}
}

// packTarget converts a route target to its protobuf form. It returns nil for the zero target.
func (c *codec) packTarget(t flowspec.RouteTarget) *raftv1.RouteTarget {
	if t == (flowspec.RouteTarget{}) {
		return nil
	}
	return &raftv1.RouteTarget{
		Form:    convertEnum[raftv1.RouteTargetForm](c, t.Form, raftv1.RouteTargetForm_name, "form of a route target"),
		Asn:     uint32(t.ASN),
		Address: packAddr(t.Address),
		Local:   t.Local,
	}
}

func (c *codec) unpackTarget(t *raftv1.RouteTarget) flowspec.RouteTarget {
	return flowspec.RouteTarget{
		Form:    convertEnum[flowspec.RTForm](c, t.GetForm(), raftv1.RouteTargetForm_name, "form of a route target"),
		ASN:     flowspec.ASN(t.GetAsn()),
		Address: c.unpackAddr(t.GetAddress()),
		Local:   t.GetLocal(),
	}
}

func (c *codec) packRule(r flowspec.Rule) *raftv1.Rule {
	return &raftv1.Rule{Match: c.packMatch(r.Match), Actions: mapSlice(r.Actions, c.packRuleAction)}
}

func (c *codec) unpackRule(r *raftv1.Rule) flowspec.Rule {
	return flowspec.Rule{Match: c.unpackMatch(r.GetMatch()), Actions: mapSlice(r.GetActions(), c.unpackRuleAction)}
}

func (c *codec) packRuleAction(a flowspec.Action) *raftv1.RuleAction {
	return &raftv1.RuleAction{
		Type:     convertEnum[raftv1.RuleActionType](c, a.Type, raftv1.RuleActionType_name, "rule action"),
		Asn:      uint32(a.ASN),
		Rate:     a.Rate,
		Target:   c.packTarget(a.Target),
		Address:  packAddr(a.Address),
		Copy:     a.Copy,
		Dscp:     uint32(a.DSCP),
		Sample:   a.Sample,
		Continue: a.Continue,
	}
}

func (c *codec) unpackRuleAction(a *raftv1.RuleAction) flowspec.Action {
	return flowspec.Action{
		Type:     convertEnum[flowspec.ActionType](c, a.GetType(), raftv1.RuleActionType_name, "rule action"),
		ASN:      flowspec.ASN(a.GetAsn()),
		Rate:     a.GetRate(),
		Target:   c.unpackTarget(a.GetTarget()),
		Address:  c.unpackAddr(a.GetAddress()),
		Copy:     a.GetCopy(),
		DSCP:     convertInt[uint8](c, a.GetDscp()),
		Sample:   a.GetSample(),
		Continue: a.GetContinue(),
	}
}
