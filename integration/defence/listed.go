package main

import (
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/integration/defence/traffic"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// suggestedRulesWouldDefend reports whether the rules that the signals suggest would defend against the
// scenario's attack if an operator announced all of them.
func suggestedRulesWouldDefend(scenario *traffic.Scenario, signals []*pb.Signal, seconds int) (bool, error) {
	var table judge.Table
	for _, signal := range signals {
		rules, err := suggestedRules(signal)
		if err != nil {
			return false, err
		}
		table = append(table, rules...)
	}
	table.Sort()
	score, err := judge.Announce(scenario, table, 0, seconds).Score(0)
	return score.Separates(), err
}

// suggestedRules returns one rule for each combination of a target of the signal and a match in its
// proposal or signatures. The rules share the proposal's rate limit equally. If there is no limit,
// they discard.
func suggestedRules(signal *pb.Signal) (table judge.Table, err error) {
	matches := signal.GetProposal().GetMatches()
	for _, signature := range signal.GetSignatures() {
		matches = append(matches, signature.GetMatch())
	}
	for _, target := range signal.GetTargets() {
		for _, text := range matches {
			// The destination prefix implies the address family.
			text = strings.TrimPrefix(strings.TrimPrefix(text, "ipv4"), "ipv6")
			match, err := flowspec.ParseMatch("dst " + target + " " + text)
			if err != nil {
				return nil, err
			}
			rule, err := toJudgeRule(&wanted.Route{Rule: flowspec.Rule{Match: match}, Key: match.Key()})
			if err != nil {
				return nil, err
			}
			rule.Limit.Bytes = signal.GetProposal().GetLimitBitsPerSecond() / 8 / float64(len(matches)*len(signal.GetTargets()))
			table = append(table, rule)
		}
	}
	return table, nil
}
