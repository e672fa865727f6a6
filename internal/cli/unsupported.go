package cli

// explainUnsupported returns an explanation if word names an unsupported feature that users of
// other tools may try as a command or flag. Otherwise it returns "".
func explainUnsupported(word string) string {
	switch word {
	case "accept", "allow", "permit":
		return "accept rules are not supported; to exempt traffic, declare a service of the customer or a ProtectedBlock"
	case "outbound", "egress", "direction":
		return "outbound rules are not supported"
	case "network-wide", "global", "all-customers":
		return "network-wide rules are not supported"
	case "exabgp", "exafs":
		return "importing ExaBGP rules is not supported; start each with tidegate mitigation start"
	case "divert", "diversion":
		return "tidegate mitigation start diverts to a scrubbing centre with --upstream, and to a scrubber of your own with --scrubber"
	}
	return ""
}
