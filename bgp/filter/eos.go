package filter

import "github.com/tidegate/tidegate/bgp/flowspec"

// writeEOS writes the filter in the format of an EOS running configuration. The syntax was checked
// against published configurations, and against the access lists that Arista's Ansible collection
// and configuration generator produce.
func (p *page) eos() {
	p.top("After Arista AVD, eos_cli_config_gen: ip_access_lists, ipv6_access_lists; arista.eos.eos_acls."+untested,
		func() {
			p.each(func(f flowspec.Family, name string) {
				p.show("interface IFACE\n   %s access-group %s in", ipWord(f), name)
			})
			p.mergeAdvice()
		},
		func() {
			p.each(func(f flowspec.Family, name string) { p.show("show %s access-lists %s", ipWord(f), name) })
		},
		func() {
			p.say("If you copied entries into your own list, delete only those. Where the interface has this list itself:")
			p.each(func(f flowspec.Family, name string) {
				p.show("interface IFACE\n   no %s access-group %s in\nno %[1]s access-list %[2]s", ipWord(f), name)
			})
		})
	p.say(`In configuration mode: "configure session", paste, "show session-config diffs", "commit".`)
	p.unlimited("EOS")
	p.each(func(f flowspec.Family, name string) {
		p.line("no %s access-list %s\n%[1]s access-list %[2]s\n   counters per-entry", ipWord(f), name)
		p.listEntries(f, ipWord(f), "   ")
		p.line("!")
	})
}
