package selection

import (
	"net/netip"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// ConditionValues returns a function that resolves the variables of a policy's condition for a
// signal and its customer. The names are those in inventory.ConditionVariables.
func ConditionValues(s *policy.State, sig *ReportedAttack, customer *inventory.Customer) func(name string) any {
	return func(name string) any {
		switch name {
		case "signal.source":
			return sig.Source
		case "signal.kind":
			return signalKindName(sig.Kind)
		case "signal.vector":
			return string(sig.Vector)
		case "signal.bps":
			return sig.BitsPerSecond
		case "signal.pps":
			return sig.PacketsPerSecond
		case "signal.confidence":
			return sig.Confidence
		case "attack.confidence":
			return sig.JointConfidence
		case "attack.sources":
			return sig.sourceCount()
		case "attack.inseparable":
			return sig.IsInseparable()
		case "signal.doubtful":
			return sig.Doubtful
		case "signal.family":
			if sig.Targets[0].Addr().Is4() {
				return 4
			}
			return 6
		case "signal.targets":
			return mapSlice(sig.Targets, netip.Prefix.String)
		case "signal.addresses":
			return record.AddressCount(sig.Targets)
		case "signal.protocols":
			return mapSlice(sig.Protocols, func(n uint8) int { return int(n) })
		case "customer.id":
			return string(customer.ID)
		case "customer.name":
			return customer.Name
		case "customer.within":
			return string(customer.Within)
		case "customer.tags":
			return customer.Tags
		case "customer.active":
			return s.ActiveCountOf(customer.ID)
		}
		return nil
	}
}

// mapSlice returns the results of applying convert to each item.
func mapSlice[From, To any](items []From, convert func(From) To) []To {
	out := make([]To, len(items))
	for i, v := range items {
		out[i] = convert(v)
	}
	return out
}

// signalKindName returns the name of a signal kind as used in documents and commands.
func signalKindName(k attack.SignalKind) string {
	switch k {
	case attack.SignalStart:
		return "start"
	case attack.SignalUpdate:
		return "update"
	case attack.SignalEnd:
		return "end"
	}
	return "unknown"
}
