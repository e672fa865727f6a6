package userinput

import (
	"net/mail"
	"strings"
)

// MailAddresses returns the bare addresses of a list such as "NOC <noc@example.net>, soc@example.net". Semicolons may separate
// them too. The result is nil for any other text.
func MailAddresses(text string) []string {
	list, err := mail.ParseAddressList(strings.ReplaceAll(text, ";", ","))
	if err != nil {
		return nil
	}
	var out []string
	for _, a := range list {
		if _, err := mail.ParseAddress(a.Address); err != nil { // it is only valid with quotation marks
			return nil
		}
		out = append(out, a.Address)
	}
	return out
}

// Contacts replaces names and lists by their bare mail addresses, and keeps all other entries.
func Contacts(entries []string) (out []string) {
	for _, entry := range entries {
		if addresses := MailAddresses(entry); addresses != nil && strings.ContainsAny(entry, "<,;") {
			out = append(out, addresses...)
		} else {
			out = append(out, entry)
		}
	}
	return out
}
