package connector

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// The cases of field-type in connector.wit.
const (
	kindText = iota
	kindPassword
	kindBoolean
	kindInteger
	kindTexts
)

// A setting is a field of the connector's struct that has the tag setting.
type setting struct {
	name, documentation string
	kind                uint8
	isRequired          bool
	hasDefault          bool
	defaultText         string
	// field is the position in the struct.
	field int
}

// settingsOf returns the settings that a struct defines.
func settingsOf(connector reflect.Type) ([]setting, error) {
	var settings []setting
	for i := range connector.NumField() {
		field := connector.Field(i)
		if _, isSetting := field.Tag.Lookup("setting"); !isSetting {
			continue
		}
		defined, err := define(field)
		if err != nil {
			return nil, fmt.Errorf("the field %s of %v %w", field.Name, connector, err)
		}
		settings = append(settings, defined)
	}
	return settings, nil
}

func define(field reflect.StructField) (setting, error) {
	words := strings.Split(field.Tag.Get("setting"), ",")
	defined := setting{name: words[0], documentation: field.Tag.Get("doc"), field: field.Index[0]}
	defined.defaultText, defined.hasDefault = field.Tag.Lookup("default")
	if !field.IsExported() || defined.name == "" {
		return defined, errors.New("must be exported, and its tag must begin with the name of the setting")
	}
	zero := reflect.Zero(field.Type)
	isMap := field.Type == reflect.TypeFor[map[string]string]()
	switch {
	case isMap != strings.HasSuffix(defined.name, "."):
		return defined, errors.New("must be a map[string]string if and only if its name ends with a dot")
	case isMap, zero.Kind() == reflect.String:
		defined.kind = kindText
	case zero.Kind() == reflect.Bool:
		defined.kind = kindBoolean
	case zero.CanInt(), zero.CanUint():
		defined.kind = kindInteger
	case field.Type == reflect.TypeFor[[]string]():
		defined.kind = kindTexts
	default:
		return defined, fmt.Errorf("cannot be a setting, because it has the type %v", field.Type)
	}
	for _, option := range words[1:] {
		switch {
		case option == "required":
			defined.isRequired = true
		case option == "password" && defined.kind == kindText:
			defined.kind = kindPassword
		default:
			return defined, fmt.Errorf("has the option %q; there are only required, and password for texts", option)
		}
	}
	return defined, nil
}

// Configure sets the fields of a connector, which is a pointer to its struct, to these settings or to their defaults.
// The SDK does so before it calls a method, so only a unit test needs it.
func Configure(connector any, texts map[string]string) error {
	target := reflect.ValueOf(connector).Elem()
	settings, err := settingsOf(target.Type())
	if err != nil {
		return err
	}
	for _, setting := range settings {
		field := target.Field(setting.field)
		if field.Kind() == reflect.Map {
			field.Set(reflect.ValueOf(withPrefix(texts, setting.name)))
			continue
		}
		text, isSet := texts[setting.name]
		if !isSet && !setting.hasDefault {
			continue
		}
		if !isSet {
			text = setting.defaultText
		}
		if !assign(field, text) {
			return Problem{setting.name, fmt.Sprintf("%q does not fit the type %v", text, field.Type())}
		}
	}
	return nil
}

func withPrefix(texts map[string]string, prefix string) map[string]string {
	found := map[string]string{}
	for name, text := range texts {
		if rest, hasPrefix := strings.CutPrefix(name, prefix); hasPrefix {
			found[rest] = text
		}
	}
	return found
}

// assign returns false if the text is no value of the field's type.
func assign(field reflect.Value, text string) bool {
	trimmed := strings.TrimSpace(text)
	switch {
	case field.Kind() == reflect.String:
		field.SetString(text)
	case field.Kind() == reflect.Bool:
		field.SetBool(strings.EqualFold(trimmed, "true"))
		return field.Bool() || strings.EqualFold(trimmed, "false")
	case field.Type() == reflect.TypeFor[time.Duration]():
		duration, err := time.ParseDuration(trimmed + "ms")
		field.SetInt(int64(duration))
		return err == nil
	case field.CanInt():
		number, err := strconv.ParseInt(trimmed, 10, field.Type().Bits())
		field.SetInt(number)
		return err == nil
	case field.CanUint():
		number, err := strconv.ParseUint(trimmed, 10, field.Type().Bits())
		field.SetUint(number)
		return err == nil
	default:
		var items []string
		for item := range strings.SplitSeq(text, ",") {
			if item = strings.TrimSpace(item); item != "" {
				items = append(items, item)
			}
		}
		field.Set(reflect.ValueOf(items))
	}
	return true
}
