package acl

import "github.com/tidegate/tidegate/bgp/flowspec"

// writeEOS writes the filter in the format of an EOS running configuration. The syntax was checked
// against published configurations, and against the access lists that Arista's Ansible collection
// and configuration generator produce.
func (p *filterWriter) writeEOS() {
	p.writeHeader("Based on Arista AVD, eos_cli_config_gen: ip_access_lists, ipv6_access_lists; arista.eos.eos_acls."+untestedNotice,
		func() {
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands("interface IFACE\n   %s access-group %s in", ipKeyword(f), name)
			})
			p.writeMergeAdvice()
		},
		func() {
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands("show %s access-lists %s", ipKeyword(f), name)
			})
		},
		func() {
			p.writeComment("If you copied entries into your own list, delete only those. " +
				"If this list is applied directly to the interface:")
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands("interface IFACE\n   no %s access-group %s in\nno %[1]s access-list %[2]s", ipKeyword(f), name)
			})
		})
	p.writeComment(`In configuration mode: "configure session", paste, "show session-config diffs", "commit".`)
	p.warnNoRateLimit("EOS")
	p.forEachFamily(func(f flowspec.Family, name string) {
		p.writeLine("no %s access-list %s\n%[1]s access-list %[2]s\n   counters per-entry", ipKeyword(f), name)
		p.writeAccessList(f, ipKeyword(f), "   ")
		p.writeLine("!")
	})
}
