package notify

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// SettingsGaps describes how the settings of the nodes differ, with one piece of advice for each
// setting and receiver. The argument nodes holds the settings by the name of their node.
func SettingsGaps(nodes map[string]*pb.GetSettingsResponse) (out []*pb.Advice) {
	names := slices.Sorted(maps.Keys(nodes))
	keys, seen := map[string]bool{}, map[string]bool{}
	for _, name := range names {
		for key := range nodes[name].GetDigests() {
			keys[key] = true
		}
		for _, to := range nodes[name].GetReceivers() {
			if !seen[to.GetId()] {
				out = append(out, receiverGaps(nodes, names, to)...)
			}
			seen[to.GetId()] = true
		}
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		out = append(out, settingGap(nodes, names, key)...)
	}
	return out
}

// These are the kinds of advice that SettingsGaps returns.
const (
	// SettingsDiffer means that the config files differ.
	SettingsDiffer = "settings_differ"
	// ReceiverFails means that a node has a receiver, but cannot deliver to it.
	ReceiverFails = "receiver_fails"
)

// receiverGaps names the nodes that lack the receiver or cannot deliver to it.
func receiverGaps(nodes map[string]*pb.GetSettingsResponse, names []string, to *pb.AlertReceiver) (out []*pb.Advice) {
	var able, lacking, failing, problems []string
	for _, name := range names {
		own := nodes[name].GetReceivers()
		switch i := slices.IndexFunc(own, func(r *pb.AlertReceiver) bool { return r.GetId() == to.GetId() }); {
		case i < 0:
			lacking = append(lacking, name)
		case own[i].GetProblem() != "":
			failing, problems = append(failing, name), append(problems, own[i].GetProblem())
		default:
			able = append(able, name)
		}
	}
	receiver, detour := to.GetKind()+" "+to.GetName(), "No node can deliver to it."
	if len(able) > 0 {
		detour = "Its alerts go through " + strings.Join(able, " or ") + "."
	}
	if len(lacking) > 0 {
		text := fmt.Sprintf("The receiver %s is missing on %s. %s Give all nodes the same alerts section.", receiver, strings.Join(lacking, ", "), detour)
		out = append(out, &pb.Advice{Kind: SettingsDiffer, Text: text, Names: lacking})
	}
	for i, name := range failing {
		text := fmt.Sprintf("Node %s cannot deliver to the receiver %s: %s. %s", name, receiver, problems[i], detour)
		out = append(out, &pb.Advice{Kind: ReceiverFails, Text: text, Names: []string{name}})
	}
	return out
}

// settingGap groups the nodes by their value of a setting. It returns nil if all have the same.
func settingGap(nodes map[string]*pb.GetSettingsResponse, names []string, key string) []*pb.Advice {
	var values []string
	groups := map[string][]string{}
	for _, name := range names {
		value := nodes[name].GetDigests()[key]
		if groups[value] == nil && value != "" {
			values = append(values, value)
		}
		groups[value] = append(groups[value], name)
	}
	if len(groups) == 1 {
		return nil
	}
	var parts []string
	for i, value := range values {
		word := "another value"
		if i == 0 {
			word = "one value"
		}
		parts = append(parts, word+" on "+strings.Join(groups[value], ", "))
	}
	if without := groups[""]; without != nil {
		parts = append(parts, "none on "+strings.Join(without, ", "))
	}
	text := fmt.Sprintf("The setting %s must be the same on all nodes, but has %s.", key, strings.Join(parts, "; "))
	return []*pb.Advice{{Kind: SettingsDiffer, Text: text, Names: names}}
}

// settingsAlerts returns an alert if the settings of the nodes have differed for long.
func (n *Notifier) settingsAlerts() []Alert {
	if n.deps.LastingGaps == nil {
		return nil
	}
	gaps := n.deps.LastingGaps()
	if len(gaps) == 0 {
		return nil
	}
	return []Alert{newAlert("TidegateSettingsDiffer", severityWarning, "settings",
		"The config files of the nodes differ, so the cluster's behaviour depends on which node leads.", strings.Join(gaps, " "))}
}
