"""The same configuration through `bao agent` and `conclave agent`: the same files, but for the listed differences."""

import json
import os
import signal
import subprocess
import tempfile

from wire import BAO, CA_CERT, NODES, bao, check, equal, eventually, request

FOLDER = tempfile.mkdtemp(prefix="conclave-agent-")
SHOP = {"password": "it's \"$x\" \\ {{ . }}", "port": 5432, "on": True, "list": ["b", "a"], "map": {"k": "v", "a": 1.5}, "nothing": None,
        "lines": "one\ntwo\n", "json": '{"a": [1, "2", null], "b": {"c": true}}', "number": "42", "empty": ""}


def of_shop(inner):
    return '{{ with secret "secret/data/shop" }}' + inner + "{{ end }}"


TEMPLATES = [
    of_shop("{{ .Data.data.password }}"),
    of_shop("{{ .Data.data.port }}"),
    of_shop("{{ .Data.data.on }}"),
    of_shop("{{ .Data.data.list }}"),
    of_shop("{{ .Data.data.map }}"),
    of_shop("{{ .Data.data.lines }}"),
    of_shop("{{ .Data.metadata.version }}"),
    of_shop("{{ range $k, $v := .Data.data }}{{ $k }}={{ $v }};{{ end }}"),
    of_shop("{{ range .Data.data.list }}<{{ . }}>{{ end }}"),
    of_shop("{{ range $i, $v := .Data.data.list }}{{ $i }}{{ $v }}{{ end }}"),
    of_shop("{{ .Data.data.password | toJSON }}"),
    of_shop("{{ .Data.data | toJSON }}"),
    of_shop("{{ .Data.data | toJSONPretty }}"),
    of_shop("{{ .Data.data | toUnescapedJSON }}"),
    of_shop("{{ .Data.data.map.k }}"),
    of_shop("{{ index .Data.data \"password\" }}"),
    of_shop("{{ index .Data.data.list 1 }}"),
    of_shop("{{ len .Data.data.list }}{{ len .Data.data.password }}"),
    of_shop("{{ if .Data.data.on }}yes{{ else }}no{{ end }}"),
    of_shop("{{ if .Data.data.empty }}yes{{ else }}no{{ end }}"),
    of_shop("{{ if eq .Data.data.number \"42\" }}same{{ end }}"),
    of_shop("{{ with .Data.data.json | parseJSON }}{{ .b.c }}{{ range .a }}[{{ . }}]{{ end }}{{ end }}"),
    of_shop("{{ .Data.data.number | parseInt | add 1 }}"),
    of_shop("{{ .Data.data | toYAML }}"),
    of_shop("{{ .Data.data.lines | indent 4 }}"),
    of_shop("{{ .Data.data.password | base64Encode }}"),
    of_shop("{{ .Data.data.password | sha256Hex }}"),
    of_shop("{{ .Data.data.password | replaceAll \"$\" \"S\" }}"),
    of_shop("{{ .Data.data.lines | trimSpace }}"),
    of_shop("{{ .Data.data.lines | split \"\\n\" | len }}"),
    of_shop("{{- .Data.data.port -}}"),
    of_shop("{{ printf \"%s:%v\" .Data.data.number .Data.data.on }}"),
    of_shop("{{ printf \"%q\" .Data.data.number }}"),
    of_shop("{{ .LeaseDuration }}{{ .Renewable }}{{ .LeaseID }}"),
    '{{ with secret "secret/shop" }}{{ .Data.data.port }}{{ end }}',
    '{{ range secrets "secret/metadata/" }}{{ . }} {{ end }}',
    '{{ range secrets "secret/" }}{{ . }} {{ end }}',
    '{{ with secret "secret/data/shop" }}{{ $p := .Data.data.port }}{{ with secret "secret/data/other" }}{{ $p }}{{ .Data.data.a }}{{ end }}{{ end }}',
    '{{ define "t" }}[{{ . }}]{{ end }}{{ template "t" "x" }}',
    '{{ "YWJj" | base64Decode }}',
    '{{ "YWI_" | base64URLDecode }}{{ "ab?" | base64URLEncode }}',
    '{{ "aBc dEf" | toUpper }}{{ "aBc dEf" | toLower }}{{ "abc def" | toTitle }}',
    '{{ "xxaxx" | trim "x" }}{{ "abc" | trimPrefix "a" }}{{ "abc" | trimSuffix "c" }}',
    '{{ "a1b22" | regexReplaceAll "[0-9]+" "-" }}{{ "abc" | regexMatch "^a.c$" }}',
    '{{ "a1b22" | regexReplaceAll "([a-z])([0-9]+)" "$2$1" }}',
    "{{ add 1 2 }} {{ subtract 2 5 }} {{ multiply 3 4 }} {{ divide 2 9 }} {{ modulo 4 9 }} {{ minimum 3 2 }} {{ maximum 3 2 }}",
    "{{ 7 | subtract 2 }} {{ 9 | divide 3 }} {{ 1 | add 1 }}",
    "{{ range loop 3 }}{{ . }}{{ end }}{{ range loop 2 5 }}{{ . }}{{ end }}",
    '{{ if "a,b" | split "," | contains "b" }}in{{ end }}',
    '{{ if in ("a,b" | split ",") "a" }}in{{ end }}',
    '{{ $l := parseJSON "[\\"b\\", \\"a\\"]" }}{{ containsAll $l $l }}{{ containsNone (parseJSON "[1]") $l }}{{ containsAny $l $l }}',
    '{{ parseBool "true" }}{{ parseFloat "1.5" }}{{ parseInt "-3" }}{{ parseUint "3" }}',
    '{{ "key" | hmacSHA256Hex "text" }}',
    "{{ parseJSON \"[1, 2.5, 100000]\" }}{{ parseJSON \"[1, 2.5, 30000000]\" | toJSON }}{{ 1.5 | add 1 }}",
    '{{ "a=1;b=2" | splitToMap ";" "=" | toYAML }}{{ "<&>" | toJSON }}{{ "<&>" | toUnescapedJSON }}',
    '{{ parseJSON "{\\"a/b\\": 1, \\"a/c\\": [2]}" | explodeMap | toJSON }}',
    '{{ parseYAML "a: 1\\nb: [x, {c: true}]\\nd: null" | toYAML }}',
    f'{{{{ "written" | writeToFile "{FOLDER}/further" "" "" "0600" "newline" }}}}',
    '{{ env "SHOP_VARIABLE" }}{{ envOrDefault "NOT_THERE" "default" }}',
    f'{{{{ file "{FOLDER}/plain.txt" }}}}',
    "{{/* a comment */}}{{ $a := 1 }}{{ if eq $a 1 }}{{ $a = 2 }}{{ end }}{{ $a }}",
    "{{ range $i, $e := loop 5 }}{{ if eq $e 3 }}{{ break }}{{ end }}{{ $e }}{{ end }}",
    "{{ if and true (or false true) (not false) }}logic{{ end }}{{ lt 1 2 }}{{ ge 1 2 }}{{ ne \"a\" \"b\" }}",
    "plain text with \u00fcmlauts, tabs\tand 'quotes'\n",
    "{{ print 1 \"a\" 2 }}{{ println \"x\" }}",
    "{{ html \"<a>\" }}{{ js \"'\" }}{{ urlquery \"a b&c\" }}",
    '{{ "" | sprig_default "d" }}{{ "v" | sprig_default "d" }}{{ sprig_empty 0 }}{{ sprig_coalesce "" 0 "c" }}{{ true | sprig_ternary "y" "n" }}{{ sprig_all 1 "" }}{{ sprig_any 1 "" }}',
    '{{ "aB c" | sprig_upper }}{{ "aB c" | sprig_lower }}{{ "ab cd" | sprig_title }}{{ " a " | sprig_trim }}{{ "$5$" | sprig_trimAll "$" }}{{ "a  b c" | sprig_nospace }}',
    '{{ "ab" | sprig_trimPrefix "a" }}{{ "ab" | sprig_trimSuffix "b" }}{{ "a-b" | sprig_replace "-" "_" }}{{ "ab" | sprig_contains "b" }}{{ "ab" | sprig_hasPrefix "b" }}{{ "ab" | sprig_hasSuffix "b" }}',
    '{{ sprig_trunc 2 "abcd" }} {{ sprig_trunc -3 "abcd" }} {{ sprig_trunc 9 "ab" }} {{ sprig_substr 1 3 "abcd" }} {{ sprig_substr 1 -1 "abcd" }} {{ sprig_substr -1 2 "abcd" }} {{ "ab" | sprig_repeat 3 }}',
    of_shop("{{ .Data.data.lines | sprig_indent 2 }}{{ .Data.data.lines | sprig_nindent 4 }}"),
    of_shop("{{ .Data.data.password | sprig_quote }}{{ .Data.data.lines | sprig_squote }}{{ .Data.data.lines | sprig_quote }}{{ sprig_quote 1 true \"\u00e4\\x01\" }}{{ sprig_cat \"a\" 1 true }}"),
    '{{ "abc" | sprig_b64enc }}{{ "YWJj" | sprig_b64dec }} {{ "abc" | sprig_sha1sum }} {{ "abc" | sprig_sha256sum }} {{ sprig_toString 5 }}',
    '{{ sprig_regexMatch "^a+$" "aa" }}{{ sprig_regexFind "[0-9]+" "a12b" }}{{ sprig_regexReplaceAll "a(x*)b" "-ab-axxb-" "${1}W" }}',
    '{{ sprig_add 1 2 3 }} {{ 2 | sprig_add1 }} {{ sprig_sub 5 2 }} {{ sprig_mul 2 3 4 }} {{ sprig_div 7 2 }} {{ sprig_mod 7 4 }} {{ sprig_max 1 3 2 }} {{ sprig_min 3 1 2 }} {{ sprig_atoi "12" }} {{ sprig_int "7" }} {{ sprig_int64 2.9 }}',
    '{{ $l := sprig_list 1 "b" 1 "" }}{{ $l }}{{ sprig_first $l }}{{ sprig_last $l }}{{ sprig_rest $l }}{{ sprig_initial $l }}{{ sprig_append $l 2 }}{{ sprig_prepend $l 2 }}{{ sprig_concat $l $l }}',
    '{{ $l := sprig_tuple "c" "b" "c" "" }}{{ sprig_reverse $l }}{{ sprig_uniq $l }}{{ sprig_compact $l }}{{ sprig_without $l "c" }}{{ sprig_has "b" $l }}{{ sprig_sortAlpha $l }}{{ $l | sprig_join "," }}{{ "a,b" | sprig_splitList "," }}',
    '{{ $d := sprig_dict "a" 1 "b" "x" }}{{ $d }}{{ sprig_get $d "a" }}{{ sprig_get $d "z" }}{{ sprig_hasKey $d "z" }}{{ sprig_keys $d | sprig_sortAlpha }}{{ sprig_pick $d "a" }}{{ sprig_omit $d "a" }}{{ sprig_values (sprig_dict "a" 1) }}',
    '{{ $d := sprig_dict "a" 1 "b" "<" }}{{ sprig_toJson $d }}{{ sprig_toRawJson $d }}{{ sprig_toPrettyJson $d }}{{ sprig_merge (sprig_dict "a" 2) $d | toJSON }}{{ (sprig_fromJson "{\\"k\\": [\\"v\\"]}").k }}',
    '{{ with secret "secret/data/other?version=1" }}{{ .Data.data.a }}{{ end }}{{ with secret "secret/other?version=2" }}{{ .Data.data.a }}{{ end }}',
    '{{ with secret "auth/token/create" "policies=agent" " ttl = 10m" }}{{ .Auth.Policies }}{{ .Auth.LeaseDuration }}{{ len .Auth.ClientToken }}{{ end }}',
    '{{ with secret "sys/tools/random" "" }}{{ len .Data.random_bytes }}{{ end }}',
    '{{ "abc" | md5sum }}{{ containsNotAll (parseJSON "[\\"a\\", \\"b\\"]") (parseJSON "[\\"a\\"]") }}{{ timestamp "2006 Jan MST Z07:00" }}',
    '{{ sockaddr "GetInterfaceIPs" "\\"^lo$\\"" }}|{{ sockaddr "GetInterfaceIP \\"^lo$\\"" }}',
    '{{ slice "abcdef" 1 3 }}{{ index ("a,b" | split ",") 0 }}',
    '{{ scratch.Set "a" 1 }}{{ scratch.SetX "a" 2 }}{{ scratch.SetX "b" 3 }}{{ scratch.Get "a" }}{{ scratch.Get "b" }}{{ scratch.Key "a" }}{{ scratch.Key "c" }}',
    '{{ scratch.MapSet "m" "z" 1 }}{{ scratch.MapSet "m" "a" 2 }}{{ scratch.MapSetX "m" "a" 3 }}{{ scratch.MapValues "m" }}{{ scratch.MapValues "n" }}',
    of_shop('{{ range $k, $v := .Data.data }}{{ $v | scratch.MapSet "m" $k }}{{ end }}') + '{{ if scratch.Key "m" }}{{ (scratch.Get "m") | toJSON }}{{ end }}',
    of_shop('{{ if .Data.data.no }}a{{ else }}b{{ end }}{{ with .Data.data.no }}c{{ end }}{{ or .Data.data.no "d" }}{{ range .Data.data.no }}e{{ end }}'),
    of_shop('{{ $n := .Data.data.no }}{{ not $n }}{{ eq $n "x" }}{{ $n | sprig_default "d" }}{{ sprig_empty $n }}{{ contains "a" $n }}'),
    '{{ $k := base64Decode "/u3+\\n7Q==" }}{{ len $k }} {{ base64Encode $k }} {{ sha256Hex $k }} {{ parseInt "" }}{{ parseFloat "" }}',
    '{{ sprig_regexFindAll "[0-9]" "1a2b3" 2 }}{{ sprig_regexSplit "[,;]" "a,b;c" -1 }}{{ sprig_regexReplaceAllLiteral "a" "bab" "$1" }}',
    '{{ $k := base64Decode "/u3+7Q==" }}{{ printf "%x %X" $k (slice $k 1 3) }} {{ urlquery $k }}{{ urlquery "~*+%20 " }}{{ slice (sprig_until 4) 1 }}',
    of_shop('{{ sprig_kindIs "slice" .Data.data.list }}{{ sprig_kindIs "map" .Data.data.no }}{{ sprig_float64 "1.5" }}{{ sprig_until -2 }}'),
    '{{ (sprig_split ":" "a:b")._1 }}{{ sprig_base "a/b/" }}{{ sprig_toStrings (sprig_list 1 true) | sprig_mustToJson }}',
    of_shop('{{ sprig_dig "map" "k" "d" .Data.data }}{{ sprig_dig "map" "no" "d" .Data.data }}{{ sprig_pluck "k" .Data.data.map .Data.data }}'),
    '{{ define "t" }}<{{ . }}{{ scratch.Set "s" . }}>{{ end }}{{ executeTemplate "t" "x" | toUpper }}{{ scratch.Get "s" }}',
]


def configuration(name, node, templates):
    blocks = "".join(f"template {{\n  source = \"{FOLDER}/{number}.tmpl\"\n  destination = \"{FOLDER}/{name}/{number}\"\n}}\n" for number in templates)
    path = f"{FOLDER}/{name}.hcl"
    with open(path, "w", encoding="utf-8") as file:
        file.write(f"""vault {{ address = "{node['api_addr']}" }}
auto_auth {{
  method "approle" {{
    config = {{
      role_id_file_path = "{FOLDER}/role-id"
      secret_id_file_path = "{FOLDER}/secret-id"
      remove_secret_id_file_after_reading = false
    }}
  }}
  sink "file" {{
    config = {{
      path = "{FOLDER}/{name}.token"
    }}
  }}
}}
template_config {{
  static_secret_render_interval = "30s"
}}
{blocks}""")
    return path


def start(program, path):
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("BAO_", "VAULT_", "CONCLAVE_"))}
    variables.update(HOME=FOLDER, SHOP_VARIABLE="from the environment", BAO_CACERT=CA_CERT or "")
    with open(f"{path}.log", "wb") as log:
        return subprocess.Popen([program, "agent", f"-config={path}"], env=variables, stdout=log, stderr=log)


def read(name, number):
    try:
        with open(f"{FOLDER}/{name}/{number}", encoding="utf-8") as file:
            return file.read()
    except FileNotFoundError:
        return None


def prepare():
    request(NODES[0]["api_addr"], "POST", "/v1/secret/data/shop", {"data": SHOP})
    request(NODES[0]["api_addr"], "POST", "/v1/secret/data/other", {"data": {"a": "b"}})
    request(NODES[0]["api_addr"], "POST", "/v1/secret/data/other", {"data": {"a": "c"}})
    rules = 'path "secret/*" { capabilities = ["read", "list"] }\npath "sys/events/subscribe/*" { capabilities = ["read"] }'
    rules += "".join(f'\npath "{path}" {{ capabilities = ["update"] }}' for path in ("auth/token/create", "sys/tools/random"))
    bao(NODES[0], "write", "sys/policies/acl/agent", f"policy={rules}")
    bao(NODES[0], "auth", "enable", "approle")
    bao(NODES[0], "write", "auth/approle/role/agent", "token_policies=agent", "token_ttl=1h")
    for field, arguments in (("role_id", ["read", "-field=role_id", "auth/approle/role/agent/role-id"]),
                             ("secret_id", ["write", "-f", "-field=secret_id", "auth/approle/role/agent/secret-id"])):
        with open(f"{FOLDER}/{field.replace('_', '-')}", "w", encoding="utf-8") as file:
            file.write(bao(NODES[0], *arguments))
    with open(f"{FOLDER}/plain.txt", "w", encoding="utf-8") as file:
        file.write("a file\n")
    for number, template in enumerate(TEMPLATES):
        with open(f"{FOLDER}/{number}.tmpl", "w", encoding="utf-8") as file:
            file.write(template)


def main():
    prepare()
    numbers = range(len(TEMPLATES))
    theirs = start(BAO, configuration("theirs", NODES[0], numbers))
    ours = start(os.environ["CONCLAVE"], configuration("ours", NODES[1], numbers))
    try:
        eventually(lambda: all(read("theirs", number) is not None for number in numbers), "bao agent writes all files")
        eventually(lambda: all(read("ours", number) is not None for number in numbers), "conclave agent writes all files")
        different = {TEMPLATES[number]: (read("theirs", number), read("ours", number)) for number in numbers if read("theirs", number) != read("ours", number)}
        check(not different, f"{len(different)} files differ: {json.dumps(different, indent=1)}")
        request(NODES[0]["api_addr"], "POST", "/v1/secret/data/shop", {"data": {**SHOP, "port": 1}})
        eventually(lambda: read("ours", 1) == "1", "a change is in the file", 5)
    finally:
        for agent in (theirs, ours):
            agent.send_signal(signal.SIGTERM)
            agent.wait(30)
    equal(ours.returncode, 0, "the exit code of an agent that was told to end")


main()
