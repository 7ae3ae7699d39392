- name: Read the description of the site
  ansible.builtin.set_fact:
    sidekick_is_first: "{{ sidekick_parsed.servers[0].name == sidekick_server }}"
    sidekick_is_restricted: "{{ sidekick_witness.name | default('') == sidekick_server and sidekick_witness.restricted | default(true) }}"
    sidekick_is_witness: "{{ sidekick_witness.name | default('') == sidekick_server }}"
    sidekick_site: "{{ {'cluster': sidekick_parsed.cluster, 'first': sidekick_parsed.servers[0], 'witness': sidekick_witness} }}"
  vars:
    sidekick_parsed: "{{ lookup('ansible.builtin.template', sidekick_cluster) | from_yaml }}"
    sidekick_witness: "{{ sidekick_parsed.witness | default({}) }}"

- name: Install the package
  ansible.builtin.import_tasks: install.yml

- name: Configure the site
  when: sidekick_state is not skipped
  block:
    - name: Upgrade
      ansible.builtin.import_tasks: upgrade.yml
      when: sidekick_upgrade | bool and sidekick_is_member

    - name: Apply the description
      ansible.builtin.import_tasks: apply.yml
