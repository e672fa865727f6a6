package main

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagGroup is a section of flags in a command's help. It has a heading, and the space-separated
// names of its flags in display order.
type flagGroup struct{ title, names string }

// flagGroupsOf returns the flag sections for the help of c, or nil if c has too few flags to need
// any. Related commands share their sections, and each shows only the flags that it defines.
func flagGroupsOf(c *cobra.Command) []flagGroup {
	const common = "Common flags"
	kafka := flagGroup{"Kafka", "kafka kafka-topic kafka-tls kafka-ca kafka-cert kafka-key kafka-user kafka-password-file kafka-sasl"}
	switch relativeCommandPath(c.Root(), c) {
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

// hideBooleanValues keeps pflag from printing "[=true|false]" after each boolean flag in the help
// of c. It wraps their values, which hides the method IsBoolFlag.
func hideBooleanValues(c *cobra.Command) {
	hide := func(f *pflag.Flag) {
		if f.Value.Type() == "bool" {
			f.Value = struct{ pflag.Value }{f.Value}
		}
	}
	c.Flags().VisitAll(hide)
	c.InheritedFlags().VisitAll(hide)
}

// groupedFlagUsages returns the usage text of the local flags of c, section by section. Flags that
// are in no section are listed last, under "Other flags".
func groupedFlagUsages(c *cobra.Command, groups []flagGroup) string {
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
