package main

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagGroup is a heading in a command's help, and the names of its flags in their order.
type flagGroup struct{ title, names string }

// flagGroupsOf returns nil for a command with few flags. Related commands share their groups, and show the flags that they have.
func flagGroupsOf(c *cobra.Command) []flagGroup {
	const common = "Common flags"
	kafka := flagGroup{"Kafka", "kafka kafka-topic kafka-tls kafka-ca kafka-cert kafka-key kafka-user kafka-password-file kafka-sasl"}
	switch pathBelow(c.Root(), c) {
	case "mitigation start", "mitigation preview", "mitigation change":
		return []flagGroup{
			{common, "target vector match discard rate reason lifetime prepared preview"},
			{"Other actions", "scrubber upstream rtbh redirect redirect-ip copy mark sample continue"},
			{"Rollout", "group at-once break-glass yes"},
		}
	case "signal send", "signal preview", "signal end":
		return []flagGroup{
			{common, "attack target vector bps pps confidence"},
			{"The attack's packets", "signature protocol sport dport length source inseparable"},
		}
	case "flows":
		return []flagGroup{
			{common, "listen from detect sampling memory"},
			{"Detection", "observe until-live detect-config name shard merge-baselines"},
			{"Storage and queries", "data keep minutes answer answer-tls"},
			kafka,
		}
	case "flows replay":
		return []flagGroup{
			{common, "inventory since until sampling detect-config save-baselines"},
			{"ClickHouse", "clickhouse clickhouse-database clickhouse-table clickhouse-user clickhouse-password-file"},
			kafka,
		}
	}
	return nil
}

// groupedFlags prints a command's own flags by group, and then those that are in none.
func groupedFlags(c *cobra.Command, groups []flagGroup) string {
	var all []string
	c.LocalFlags().VisitAll(func(f *pflag.Flag) { all = append(all, f.Name) })
	var sections []string
	shown := map[string]bool{}
	for _, group := range append(groups, flagGroup{"Other flags", strings.Join(all, " ")}) {
		var set pflag.FlagSet
		for name := range strings.FieldsSeq(group.names) {
			if f := c.LocalFlags().Lookup(name); f != nil && !shown[name] {
				shown[name] = true
				set.AddFlag(f)
			}
		}
		if set.HasAvailableFlags() {
			sections = append(sections, group.title+":\n"+set.FlagUsagesWrapped(helpWidth))
		}
	}
	return strings.Join(sections, "\n")
}
