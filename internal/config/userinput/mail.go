package userinput

import (
	"net/mail"
	"strings"
)

// MailAddresses returns the bare addresses in a list such as "NOC <noc@example.net>,
// soc@example.net". It also accepts semicolons as separators. It returns nil if text is not such a
// list.
func MailAddresses(text string) []string {
	list, err := mail.ParseAddressList(strings.ReplaceAll(text, ";", ","))
	if err != nil {
		return nil
	}
	var out []string
	for _, a := range list {
		if _, err := mail.ParseAddress(a.Address); err != nil {
			// The address is valid only with quotes.
			return nil
		}
		out = append(out, a.Address)
	}
	return out
}

// NormalizeContacts replaces each entry that is a list of mail addresses, or an address with a display name,
// with the bare addresses. It keeps all other entries.
func NormalizeContacts(entries []string) (out []string) {
	for _, entry := range entries {
		if addresses := MailAddresses(entry); addresses != nil && strings.ContainsAny(entry, "<,;") {
			out = append(out, addresses...)
		} else {
			out = append(out, entry)
		}
	}
	return out
}
