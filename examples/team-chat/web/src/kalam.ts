// Written by `kalam types`; do not edit.
import type { FileRef } from '@kalamdb/client';

export interface TeamCounters {
  room: string;
  total: string;
}
export interface TeamCountersNew {
  room: string;
  total: string;
}

export interface TeamLatest {
  room: string;
  number: string;
  message: string | null;
  sender: string | null;
  preview: string | null;
}
export interface TeamLatestNew {
  room: string;
  number: string;
  message?: string | null;
  sender?: string | null;
  preview?: string | null;
}

export interface TeamMarks {
  room: string;
  seen: string;
}
export interface TeamMarksNew {
  room: string;
  seen: string;
}

export interface TeamMembers {
  user_id: string;
  room: string;
  name: string;
  since: string;
  start: string;
  peer: string | null;
}
export interface TeamMembersNew {
  user_id?: string;
  room: string;
  name: string;
  since?: string;
  start?: string;
  peer?: string | null;
}

export interface TeamMentions {
  room: string;
  message: string;
  user_id: string;
}
export interface TeamMentionsNew {
  room: string;
  message: string;
  user_id: string;
}

export interface TeamMessages {
  id: string;
  room: string;
  sender: string;
  sent_at: Date;
  body: string;
  reply_to: string | null;
  attachment: FileRef | null;
  number: string;
  edited: boolean;
}
export interface TeamMessagesNew {
  id?: string;
  room: string;
  sender?: string;
  sent_at?: Date;
  body: string;
  reply_to?: string | null;
  attachment?: FileRef | Blob | null;
  number?: string;
  edited?: boolean;
}

export interface TeamPeople {
  id: string;
  name: string;
}
export interface TeamPeopleNew {
  id?: string;
  name: string;
}

export interface TeamPresence {
  room: string;
  user_id: string;
}
export interface TeamPresenceNew {
  room: string;
  user_id?: string;
}

export interface TeamReactions {
  room: string;
  message: string;
  emoji: string;
  sender: string;
}
export interface TeamReactionsNew {
  room: string;
  message: string;
  emoji: string;
  sender?: string;
}

export interface TeamRooms {
  id: string;
  name: string | null;
  invitation: string | null;
}
export interface TeamRoomsNew {
  id?: string;
  name?: string | null;
  invitation?: string | null;
}

export interface TeamTyping {
  room: string;
  sender: string;
  typed_at: Date;
  draft: string | null;
}
export interface TeamTypingNew {
  room: string;
  sender?: string;
  typed_at?: Date;
  draft?: string | null;
}

/** The row type and the insert type of each table. */
export interface Schema {
  'team.counters': { row: TeamCounters; new: TeamCountersNew };
  'team.latest': { row: TeamLatest; new: TeamLatestNew };
  'team.marks': { row: TeamMarks; new: TeamMarksNew };
  'team.members': { row: TeamMembers; new: TeamMembersNew };
  'team.mentions': { row: TeamMentions; new: TeamMentionsNew };
  'team.messages': { row: TeamMessages; new: TeamMessagesNew };
  'team.people': { row: TeamPeople; new: TeamPeopleNew };
  'team.presence': { row: TeamPresence; new: TeamPresenceNew };
  'team.reactions': { row: TeamReactions; new: TeamReactionsNew };
  'team.rooms': { row: TeamRooms; new: TeamRoomsNew };
  'team.typing': { row: TeamTyping; new: TeamTypingNew };
  'team.create_room()': { row: { result: string | null }; new: { title: string | null; } };
  'team.find_admin()': { row: { result: string | null }; new: { room_id: string | null; } };
  'team.find_room()': { row: { result: string | null }; new: { code: string | null; } };
  'team.has_mention()': { row: { result: boolean | null }; new: { body: string | null; name: string | null; } };
  'team.join_room()': { row: { result: string | null }; new: { code: string | null; } };
  'team.open_direct()': { row: { result: string | null }; new: { person: string | null; } };
  'team.remove_member()': { row: { result: unknown | null }; new: { room_id: string | null; member: string | null; } };
}
